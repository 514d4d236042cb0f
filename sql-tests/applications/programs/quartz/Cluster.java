import java.sql.SQLException;
import java.util.*;
import java.util.concurrent.*;
import org.quartz.*;
import org.quartz.impl.StdSchedulerFactory;
import org.quartz.utils.DBConnectionManager;

public class Cluster {
    static final CountDownLatch pending = new CountDownLatch(40);

    @PersistJobDataAfterExecution
    @DisallowConcurrentExecution
    public static class Count implements Job {
        public void execute(JobExecutionContext context) throws JobExecutionException {
            var data = context.getJobDetail().getJobDataMap();
            data.put("count", data.getInt("count") + 1);
            try (var connection = DBConnectionManager.getInstance().getConnection("node0");
                    var insert = connection.prepareStatement("INSERT INTO fired VALUES (?, ?)")) {
                insert.setString(1, context.getTrigger().getKey().getName());
                insert.setInt(2, data.getInt("count"));
                insert.execute();
            } catch (SQLException error) {
                throw new JobExecutionException(error);
            }
            pending.countDown();
        }
    }

    static Scheduler start(String node) throws Exception {
        var settings = new Properties();
        settings.load(new java.io.StringReader("""
            org.quartz.scheduler.instanceId = %1$s
            org.quartz.scheduler.idleWaitTime = 1000
            org.quartz.scheduler.skipUpdateCheck = true
            org.quartz.threadPool.threadCount = 2
            org.quartz.jobStore.class = org.quartz.impl.jdbcjobstore.JobStoreTX
            org.quartz.jobStore.driverDelegateClass = org.quartz.impl.jdbcjobstore.PostgreSQLDelegate
            org.quartz.jobStore.isClustered = true
            org.quartz.jobStore.acquireTriggersWithinLock = true
            org.quartz.jobStore.dataSource = %1$s
            org.quartz.dataSource.%1$s.provider = hikaricp
            org.quartz.dataSource.%1$s.driver = org.postgresql.Driver
            org.quartz.dataSource.%1$s.URL = %2$s
            """.formatted(node, System.getenv("JDBC_URL"))));
        var scheduler = new StdSchedulerFactory(settings).getScheduler();
        // The members of a cluster have one name, under which the factory would return this member again.
        org.quartz.impl.SchedulerRepository.getInstance().remove(scheduler.getSchedulerName());
        scheduler.start();
        return scheduler;
    }

    public static void main(String[] arguments) throws Exception {
        var nodes = new ArrayList<Scheduler>();
        try {
            for (int n = 0; n < 4; n++) nodes.add(start("node" + n));
            for (int n = 0; n < 10; n++) {
                var triggers = new HashSet<Trigger>();
                while (triggers.size() < 4) triggers.add(TriggerBuilder.newTrigger().startNow().build());
                nodes.get(n % 4).scheduleJob(JobBuilder.newJob(Count.class).usingJobData("count", 0).build(), triggers, false);
            }
            if (!pending.await(150, TimeUnit.SECONDS)) throw new TimeoutException(pending.getCount() + " triggers did not fire");
        } finally {
            for (var node : nodes) node.shutdown(true);
        }
    }
}

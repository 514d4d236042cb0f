import java.util.ArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import javax.jms.Session;
import javax.jms.TextMessage;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.store.jdbc.JDBCPersistenceAdapter;
import org.postgresql.ds.PGSimpleDataSource;

public class Broker {
    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var database = new PGSimpleDataSource();
        database.setUrl(System.getenv("JDBC_URL"));
        var store = new JDBCPersistenceAdapter();
        store.setDataSource(database);
        var broker = new BrokerService();
        broker.setUseJmx(false);
        broker.setPersistenceAdapter(store);
        broker.start();

        var threads = Executors.newFixedThreadPool(4);
        var clients = new ArrayList<Future<Void>>();
        for (var queue : new String[] {"a", "b", "c", "d"}) {
            clients.add(threads.submit(() -> use(queue, arguments[0].equals("send"))));
        }
        for (var client : clients) client.get();
        threads.shutdown();
        broker.stop();
    }

    static Void use(String name, boolean sends) throws Exception {
        var connection = new ActiveMQConnectionFactory("vm://localhost?create=false").createConnection();
        connection.start();
        var session = connection.createSession(true, Session.SESSION_TRANSACTED);
        var queue = session.createQueue(name);
        var producer = session.createProducer(queue);
        var consumer = sends ? null : session.createConsumer(queue);
        for (int n = 1; n <= 50; n++) {
            if (sends) {
                producer.send(session.createTextMessage(name + n));
            } else if (!((TextMessage) consumer.receive(60_000)).getText().equals(name + n)) {
                throw new AssertionError("message " + n + " is out of order");
            }
            if (n % 5 == 0) session.commit();
        }
        connection.close();
        return null;
    }
}

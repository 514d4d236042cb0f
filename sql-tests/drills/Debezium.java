import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.FileReader;
import java.io.FileWriter;
import java.io.IOException;
import java.io.PrintWriter;
import java.util.Properties;

/** Runs Debezium's engine until SIGTERM, and appends each event to a file. usage: Debezium PROPERTIES EVENTS */
public class Debezium {
    public static void main(String[] args) throws IOException {
        var properties = new Properties();
        properties.load(new FileReader(args[0]));
        var events = new PrintWriter(new FileWriter(args[1], true), true);
        var engine = DebeziumEngine.create(Json.class).using(properties)
                .notifying(event -> events.println(event.value())).build();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            try {
                engine.close();
            } catch (IOException error) {
                error.printStackTrace();
            }
        }));
        engine.run();
    }
}

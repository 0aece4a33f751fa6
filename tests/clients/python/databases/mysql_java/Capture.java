import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import java.util.stream.Collectors;

/** Runs Debezium, and writes each record as a line of JSON. The arguments are a file, and settings as KEY=VALUE. */
public class Capture {
    public static void main(String[] arguments) throws Exception {
        var output = new PrintStream(arguments[0], StandardCharsets.UTF_8);
        var settings = new Properties();
        for (int index = 1; index < arguments.length; index++) {
            var pair = arguments[index].split("=", 2);
            settings.setProperty(pair[0], pair[1]);
        }
        DebeziumEngine.create(Json.class, Json.class, Json.class).using(settings).notifying(record -> {
            var headers = record.<String>headers().stream()
                .map(header -> "\"" + header.getKey() + "\":" + header.getValue())
                .collect(Collectors.joining(","));
            output.println("{\"topic\":\"" + record.destination() + "\",\"key\":" + record.key()
                + ",\"value\":" + record.value() + ",\"headers\":{" + headers + "}}");
            output.flush();
        }).using((isSuccess, message, error) -> {
            System.err.println(message);
            if (error != null) {
                error.printStackTrace();
            }
            System.exit(1);
        }).build().run();
    }
}

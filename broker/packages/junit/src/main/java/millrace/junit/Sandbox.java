package millrace.junit;

import com.grack.nanojson.JsonObject;
import com.grack.nanojson.JsonParser;
import com.grack.nanojson.JsonParserException;
import com.grack.nanojson.JsonWriter;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** A running {@code millrace sandbox}. It ends with {@link #close}, or with this process. Its log goes to {@code System.err}. */
public final class Sandbox implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(2);

    private final Process process;
    private final JsonObject ready;
    private HttpClient client;

    private Sandbox(Process process, JsonObject ready) {
        this.process = process;
        this.ready = ready;
    }

    /** Starts the binary in the variable MILLRACE_BIN, or else the one on PATH, with these options of {@code millrace sandbox}. */
    public static Sandbox start(String... flags) {
        String binary = System.getenv().getOrDefault("MILLRACE_BIN", "");
        List<String> command = new ArrayList<>(List.of(binary.isEmpty() ? "millrace" : binary, "sandbox"));
        command.addAll(List.of(flags));
        Process process;
        try {
            process = new ProcessBuilder(command).start();
        } catch (IOException error) {
            throw new IllegalStateException("millrace does not run; install it on PATH, or set MILLRACE_BIN to its path", error);
        }
        FutureTask<String> log = inBackground(new FutureTask<>(() -> forwardLog(process)));
        try {
            String line = inBackground(new FutureTask<>(process.inputReader()::readLine)).get(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
            if (line == null) {
                throw new IllegalStateException("millrace sandbox has ended:\n" + log.get(TIMEOUT.toSeconds(), TimeUnit.SECONDS));
            }
            return new Sandbox(process, JsonParser.object().from(line));
        } catch (JsonParserException | ExecutionException | TimeoutException | InterruptedException error) {
            process.destroy();
            throw failure("millrace sandbox is not ready", error);
        }
    }

    private static FutureTask<String> inBackground(FutureTask<String> task) {
        Thread thread = new Thread(task, "millrace-sandbox");
        thread.setDaemon(true);
        thread.start();
        return task;
    }

    /** Returns the beginning of the log when it has ended. */
    private static String forwardLog(Process process) {
        StringBuilder beginning = new StringBuilder();
        process.errorReader().lines().forEach(line -> {
            System.err.println(line);
            if (beginning.length() < 1 << 16) {
                beginning.append(line).append('\n');
            }
        });
        return beginning.toString();
    }

    private static IllegalStateException failure(String what, Exception cause) {
        if (cause instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        return new IllegalStateException(what, cause);
    }

    /** Returns the value for {@code bootstrap.servers}. */
    public String bootstrap() {
        return ready.getString("bootstrap");
    }

    /** Returns the URL of the HTTP API. */
    public String http() {
        return ready.getString("http");
    }

    /** Returns the value for {@code schema.registry.url}. */
    public String schemaRegistry() {
        return ready.getString("schema_registry");
    }

    /** Returns a new map with all that Kafka's Java clients need to connect. */
    public Map<String, Object> clientConfig() {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", bootstrap()));
        JsonObject given = ready.getObject("client_config");
        if (given.has("security.protocol")) {
            config.put("security.protocol", given.getString("security.protocol").toUpperCase(Locale.ROOT));
            config.put("sasl.mechanism", given.getString("sasl.mechanism"));
            String login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";";
            config.put("sasl.jaas.config", login.formatted(given.getString("sasl.username"), given.getString("sasl.password")));
            config.put("ssl.truststore.type", "PEM");
            config.put("ssl.truststore.location", given.getString("ssl.ca.location"));
        }
        return config;
    }

    /** Answers the next requests of a kind, such as "Produce", with an error, such as "NOT_LEADER_OR_FOLLOWER". */
    public void fail(String request, String error, int count) {
        fault(Map.of("request", request, "error", error, "count", count));
    }

    /** Delays the next requests of a kind. */
    public void delay(String request, Duration delay, int count) {
        fault(Map.of("request", request, "delay_ms", delay.toMillis(), "count", count));
    }

    /** Closes the connections of the next requests of a kind. */
    public void disconnect(String request, int count) {
        fault(Map.of("request", request, "disconnect", true, "count", count));
    }

    /** Adds a fault with any fields of the sandbox's {@code /faults}, such as {@code topic}. */
    public void fault(Map<String, ?> fields) {
        send("POST", "/faults", fields);
    }

    public void clearFaults() {
        send("DELETE", "/faults", Map.of());
    }

    public void cutConnections() {
        send("POST", "/connections/cut", Map.of());
    }

    public void moveLeader(String topic, int partition, int node) {
        send("POST", "/leader", Map.of("topic", topic, "partition", partition, "node", node));
    }

    public void killNode(int node) {
        send("POST", "/nodes/" + node + "/kill", Map.of());
    }

    public void startNode(int node) {
        send("POST", "/nodes/" + node + "/start", Map.of());
    }

    /** Returns how many requests are still to get a fault. It is 0 when all faults have happened. */
    public int pendingFaults() {
        return send("GET", "/faults", Map.of()).getArray("faults").stream()
                .mapToInt(fault -> ((JsonObject) fault).getInt("count"))
                .sum();
    }

    /** Moves the clock of the broker forward, and returns its new time in milliseconds since 1970. */
    public long advanceClock(Duration time) {
        return send("POST", "/clock", Map.of("advance_ms", time.toMillis())).getLong("now_ms");
    }

    /** Creating a client takes longer than starting the broker, and most tests need none. */
    private synchronized HttpClient client() {
        if (client == null) {
            client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY).build();
        }
        return client;
    }

    private JsonObject send(String method, String path, Map<String, ?> fields) {
        try {
            HttpRequest request = HttpRequest.newBuilder(URI.create(ready.getString("control") + path))
                    .method(method, HttpRequest.BodyPublishers.ofString(JsonWriter.string(fields)))
                    .header("Content-Type", "application/json")
                    .timeout(TIMEOUT)
                    .build();
            HttpResponse<String> response = client().send(request, HttpResponse.BodyHandlers.ofString());
            if (response.statusCode() >= 300) {
                throw new IllegalStateException(method + " " + path + ": " + response.body());
            }
            return JsonParser.object().from(response.body());
        } catch (IOException | InterruptedException | JsonParserException error) {
            throw failure(method + " " + path + " has failed", error);
        }
    }

    /** Ends the sandbox, which removes its data. */
    @Override
    public void close() {
        // Unlike that of the process, this method leaves the pipe of the log open.
        process.toHandle().destroy();
        try {
            if (!process.waitFor(TIMEOUT.toSeconds(), TimeUnit.SECONDS)) {
                process.destroyForcibly();
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }
}

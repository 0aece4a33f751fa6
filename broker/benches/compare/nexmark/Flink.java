import com.fasterxml.jackson.databind.ObjectMapper;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.UUID;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.table.api.Schema;
import org.apache.flink.table.api.Table;
import org.apache.flink.table.api.TableDescriptor;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.functions.FunctionContext;
import org.apache.flink.table.functions.TableFunction;

/**
 * One cluster of Flink that runs the queries of flink.sql one after the other. The arguments are the bootstrap address,
 * that file, and a directory for checkpoints. Each line of stdin is a request in JSON, and gets a line as its answer.
 */
public final class Flink {
    private static final int PARALLELISM = 2;

    /**
     * Without a query, a request collects the garbage of the last one. The key is empty unless the result is updating.
     * With a number of events, a query reads only about so many.
     */
    public record Request(String query, String topic, List<String> key, Integer events) {}

    /** The table of q13. Flink cannot look up rows in a topic, so it has them in its memory. */
    public static final class Side extends TableFunction<String> {
        private final HashMap<Long, String> labels = new HashMap<>();

        @Override
        public void open(FunctionContext context) {
            for (long id = 0; id < 10_000; id++) {
                labels.put(id, "label-" + id);
            }
        }

        public void eval(Long id) {
            collect(labels.get(id));
        }
    }

    public static void main(String[] args) throws Exception {
        Configuration config = configuration(Path.of(args[2]));
        var setup = new MiniClusterConfiguration.Builder().setConfiguration(config);
        try (MiniCluster cluster = new MiniCluster(setup.setNumSlotsPerTaskManager(PARALLELISM).build())) {
            cluster.start();
            config.setString("rest.port", "" + cluster.getRestAddress().get().getPort());
            for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
                ObjectMapper mapper = new ObjectMapper();
                Map<String, String> answer = Map.of();
                try {
                    run(mapper.readValue(lines.nextLine(), Request.class), config, args[0], Path.of(args[1]));
                } catch (Exception error) {
                    Throwable cause = error;
                    while (cause.getCause() != null) {
                        cause = cause.getCause();
                    }
                    answer = Map.of("error", cause.toString());
                }
                System.out.println(mapper.writeValueAsString(answer));
            }
        }
    }

    private static Configuration configuration(Path checkpoints) {
        Configuration config = new Configuration();
        List.of("rest.address", "rest.bind-address", "jobmanager.rpc.address", "jobmanager.bind-host",
                        "taskmanager.host", "taskmanager.bind-host")
                .forEach(key -> config.setString(key, "127.0.0.1"));
        config.setString("rest.bind-port", "0");
        config.setString("execution.target", "remote");
        config.setString("parallelism.default", "" + PARALLELISM);
        config.setString("restart-strategy.type", "none");
        config.setString("execution.checkpointing.interval", "30 s");
        config.setString("execution.checkpointing.dir", checkpoints.toUri().toString());
        config.setString("table.local-time-zone", "UTC");
        // The remaining options save CPU time. Nexmark's own setup has the same mini-batches.
        config.setString("pipeline.object-reuse", "true");
        config.setString("table.exec.mini-batch.enabled", "true");
        config.setString("table.exec.mini-batch.allow-latency", "2 s");
        config.setString("table.exec.mini-batch.size", "50000");
        return config;
    }

    private static void run(Request request, Configuration config, String bootstrap, Path sql) throws Exception {
        if (request.query == null) {
            System.gc();
            return;
        }
        TableEnvironment tables = TableEnvironment.create(new Configuration(config));
        tables.createTemporarySystemFunction("side", Side.class);
        for (String statement : Files.readString(sql).replace("$SOURCE", source(request, bootstrap)).split(";\n")) {
            if (statement.contains("CREATE TABLE") || statement.contains("VIEW " + request.query + " ")) {
                tables.executeSql(statement);
            }
        }
        Table result = tables.from(request.query);
        result.executeInsert(sink(request, result, bootstrap)).await();
    }

    /** Returns the options of a source. The job is a streaming job, but ends with its input. */
    private static String source(Request request, String bootstrap) {
        String end = request.events == null
                ? "'latest-offset'"
                : "'timestamp', 'scan.bounded.timestamp-millis' = '"
                        + (Events.BEGIN + request.events / Events.PER_MILLISECOND) + "'";
        return "'connector' = 'kafka', 'properties.bootstrap.servers' = '" + bootstrap + "', "
                + "'properties.isolation.level' = 'read_committed', 'format' = 'json', "
                + "'json.timestamp-format.standard' = 'ISO-8601', 'scan.startup.mode' = 'earliest-offset', "
                + "'scan.bounded.mode' = " + end;
    }

    private static TableDescriptor sink(Request request, Table result, String bootstrap) {
        Schema.Builder schema = Schema.newBuilder();
        for (var column : result.getResolvedSchema().getColumns()) {
            var type = request.key.contains(column.getName()) ? column.getDataType().notNull() : column.getDataType();
            schema.column(column.getName(), type.getLogicalType().asSerializableString());
        }
        var sink = TableDescriptor.forConnector(request.key.isEmpty() ? "kafka" : "upsert-kafka");
        if (!request.key.isEmpty()) {
            schema.primaryKey(request.key);
            sink.option("key.format", "json");
        }
        return sink.schema(schema.build())
                .option("topic", request.topic)
                .option("value.format", "json")
                .option("value.json.timestamp-format.standard", "ISO-8601")
                .option("sink.delivery-guarantee", "exactly-once")
                .option("sink.transactional-id-prefix", UUID.randomUUID().toString())
                .option("properties.bootstrap.servers", bootstrap)
                .option("properties.transaction.timeout.ms", "900000")
                .option("properties.batch.size", "262144")
                .option("properties.linger.ms", "100")
                .build();
    }
}

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes the input of a pipeline (`fill`), or reads its output until that has exactly the right results (`check`). The
 * further arguments are the workload, the bootstrap address, the number of orders and the first timestamp.
 */
public final class Orders {
    private static final int CUSTOMERS = 10_000;
    private static final Duration PATIENCE = Duration.ofMinutes(2);
    private static final ObjectMapper MAPPER = new ObjectMapper();

    private record Input(String topic, String key, String value, long timestamp) {}

    /** The row of a table has the timestamp 0, because only its last value is compared. */
    private record Result(String value, long timestamp) {}

    private final String workload;
    private final String bootstrap;
    private final int orders;
    private final long begin;

    private Orders(String[] args) {
        workload = args[1];
        bootstrap = args[2];
        orders = Integer.parseInt(args[3]);
        begin = Long.parseLong(args[4]);
    }

    public static void main(String[] args) throws Exception {
        Orders orders = new Orders(args);
        System.out.println("{\"records\":" + (args[0].equals("fill") ? orders.fill() : orders.check()) + "}");
    }

    private boolean isTable() {
        return workload.equals("foreign-key-join");
    }

    private static String order(int number, String email, String more) {
        return "{\"id\":" + number + ",\"customer\":\"c" + number * 7919L % CUSTOMERS + "\",\"region\":\""
                + (number % 2 == 0 ? "eu" : "us") + "\",\"cents\":" + number % 9973 + ",\"email\":\"" + email + "\""
                + more + "}";
    }

    private static String order(int number) {
        return order(number, "user" + number + "@example.com", ",\"note\":\"leave it at the door\"");
    }

    private static String customer(int number, int version) {
        return "{\"name\":\"Customer " + number + "\",\"tier\":" + version + "}";
    }

    private static String pair(String left, String right) {
        return "{\"left\":" + left + ",\"right\":" + right + "}";
    }

    /** Returns the payment of an order, or null. Payments are out of order by up to a second. */
    private Input payment(int number) {
        String value = "{\"order\":" + number + ",\"method\":\"card\",\"cents\":" + number % 9973 + "}";
        long timestamp = begin + number + 2000 + number * 7919L % 1000;
        return number % 10 == 0 ? null : new Input("payments", "o" + number, value, timestamp);
    }

    private void generate(Consumer<Input> sink) {
        for (int number = 0; isTable() && number < CUSTOMERS; number++) {
            sink.accept(new Input("customers", "c" + number, customer(number, 0), begin - 1));
        }
        for (int number = 0; number < orders; number++) {
            // In a table, one record in ten replaces an earlier order, and one in a hundred deletes one.
            int key = isTable() && (number % 10 == 3 || number % 100 == 7) ? number / 2 : number;
            String value = isTable() && number % 100 == 7 ? null : order(number);
            sink.accept(new Input("orders", "o" + key, value, begin + number));
            if (workload.equals("interval-join") && payment(number) != null) {
                sink.accept(payment(number));
            }
            // A customer changes after each 500 orders, and one in ten of the changes is a deletion.
            if (isTable() && number % 500 == 499) {
                int change = number / 500;
                int id = change * 31 % CUSTOMERS;
                String row = change % 10 == 9 ? null : customer(id, 1);
                sink.accept(new Input("customers", "c" + id, row, begin + number));
            }
        }
    }

    private long fill() throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "linger.ms", 100);
        AtomicReference<Exception> failure = new AtomicReference<>();
        long[] count = {0};
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            generate(it -> {
                var record = new ProducerRecord<>(it.topic, null, it.timestamp, it.key, it.value);
                producer.send(record, (metadata, error) -> failure.compareAndSet(null, error));
                count[0]++;
            });
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        return count[0];
    }

    /** Returns the results by their keys. No pipeline of streams has two results with the same key. */
    private Map<String, Result> expected() throws IOException {
        Map<String, Result> results = new HashMap<>();
        if (isTable()) {
            Map<String, Map<String, String>> tables = Map.of("orders", new HashMap<>(), "customers", new HashMap<>());
            generate(it -> tables.get(it.topic).compute(it.key, (key, earlier) -> it.value));
            for (var order : tables.get("orders").entrySet()) {
                String id = MAPPER.readTree(order.getValue()).get("customer").asText();
                String customer = tables.get("customers").get(id);
                if (customer != null) {
                    results.put(order.getKey(), new Result(pair(order.getValue(), customer), 0));
                }
            }
            return results;
        }
        for (int number = 0; number < orders; number++) {
            Input payment = payment(number);
            if (workload.equals("chain") && number % 2 == 0) {
                results.put("o" + number, new Result(order(number, "***", ""), begin + number));
            } else if (workload.equals("interval-join") && payment != null) {
                results.put(payment.key, new Result(pair(order(number), payment.value), payment.timestamp));
            }
        }
        return results;
    }

    private boolean matches(Result expected, ConsumerRecord<String, String> record) throws IOException {
        if (expected == null || record.value() == null) {
            return expected == null && record.value() == null;
        }
        return (isTable() || expected.timestamp == record.timestamp())
                && (expected.value.equals(record.value())
                        || MAPPER.readTree(expected.value).equals(MAPPER.readTree(record.value())));
    }

    private long check() throws IOException {
        Map<String, Result> expected = expected();
        // The keys whose last record is not the expected one.
        Set<String> open = new HashSet<>(expected.keySet());
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            List<TopicPartition> partitions = consumer.partitionsFor("results").stream()
                    .map(it -> new TopicPartition(it.topic(), it.partition()))
                    .toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            long moved = System.nanoTime();
            while (!open.isEmpty() || !isAtEnd(consumer)) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    moved = System.nanoTime();
                    boolean matches = matches(expected.get(record.key()), record);
                    boolean isNew = matches ? open.remove(record.key()) : open.add(record.key());
                    if (!isTable() && !(matches && isNew)) {
                        fail("the result of " + record.key() + " is wrong or repeated: " + record.value());
                    }
                }
                if (System.nanoTime() - moved > PATIENCE.toNanos()) {
                    fail(open.size() + " results are missing or wrong, such as " + open.stream().limit(3).toList());
                }
            }
        }
        return expected.size();
    }

    private static boolean isAtEnd(KafkaConsumer<String, String> consumer) {
        var ends = consumer.endOffsets(consumer.assignment());
        return ends.entrySet().stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue());
    }

    private static void fail(String reason) {
        System.err.println(reason);
        System.exit(1);
    }
}

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Produces numbered records at a fixed rate, while another thread reads the results and gives them to a {@link
 * SteadyCheck}. The number of a record determines its content and the time at which it is due.
 */
final class SteadyLoad {
    static final int REGIONS = 1000;
    static final long WINDOW_MS = 2000;
    static final long WINDOW_GRACE_MS = 500;

    /** The results have caught up when they are at most this far behind the load. */
    private static final long MAX_LAG_MS = 1000;

    private static final long MAX_LEAD_IN_MS = 15_000;
    private static final long PATIENCE_MS = 60_000;

    /** The times of the records, in milliseconds since the first one was due. */
    record Schedule(int rate, long originNanos, long originUnixMs) {
        long dueMs(int number) {
            return number * 1000L / rate;
        }

        /** Returns the number of records that are due before this time. */
        int dueBefore(long ms) {
            return Math.toIntExact((Math.max(ms, 0) * rate + 999) / 1000);
        }

        long nowMicros() {
            return (System.nanoTime() - originNanos) / 1000;
        }

        long nowMs() {
            return nowMicros() / 1000;
        }
    }

    private final String job;
    private final String prefix;
    private final int partitions;
    private final KafkaProducer<String, String> producer;
    private final Schedule schedule;
    private final SteadyCheck check;
    private final AtomicReference<Exception> refusal = new AtomicReference<>();
    private FutureTask<Void> producing;
    private FutureTask<Void> reading;
    private volatile int sent;
    private volatile boolean isProducing = true;
    private volatile boolean isReading = true;

    private SteadyLoad(JsonNode request) {
        job = request.path("job").asText();
        prefix = request.path("prefix").asText();
        partitions = request.path("partitions").asInt();
        Map<String, Object> config = Map.of("bootstrap.servers", request.path("bootstrap").asText());
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.partitionsFor(prefix + "orders");
        schedule = new Schedule(request.path("rate").asInt(), System.nanoTime(), System.currentTimeMillis());
        check = new SteadyCheck(job, schedule, () -> sent);
    }

    static SteadyLoad start(JsonNode request) {
        SteadyLoad load = new SteadyLoad(request);
        load.producing = spawn(load::produce);
        load.reading = spawn(() -> load.read(request));
        return load;
    }

    private static FutureTask<Void> spawn(Callable<Void> work) {
        FutureTask<Void> task = new FutureTask<>(work);
        new Thread(task).start();
        return task;
    }

    static String region(int number) {
        return "r" + number % REGIONS;
    }

    static String value(int number) {
        return "{\"n\":" + number + ",\"region\":\"" + region(number) + "\"}";
    }

    private Void produce() {
        while (isProducing) {
            int due = schedule.dueBefore(schedule.nowMs() + 1);
            while (sent < due && isProducing) {
                // The count rises first, because the result can arrive before `send` returns.
                send(record(sent++));
            }
            LockSupport.parkNanos((schedule.dueMs(sent) * 1000 - schedule.nowMicros()) * 1000);
        }
        return null;
    }

    private ProducerRecord<String, String> record(int number) {
        long timestamp = schedule.originUnixMs() + schedule.dueMs(number);
        if (job.equals("join") && number % 2 == 1) {
            String keyOfOrder = String.valueOf(number - 1);
            return new ProducerRecord<>(prefix + "payments", null, timestamp, keyOfOrder, value(number));
        }
        String key = job.equals("window") ? region(number) : String.valueOf(number);
        return new ProducerRecord<>(prefix + "orders", null, timestamp, key, value(number));
    }

    private void send(ProducerRecord<String, String> record) {
        producer.send(record, (metadata, error) -> refusal.compareAndSet(null, error));
    }

    private Void read(JsonNode request) throws IOException, InterruptedException {
        if (job.equals("load")) {
            return null;
        }
        try (SteadyOutput output = job.equals("sink")
                ? new SteadyOutput.Lines(Path.of(request.path("file").asText()))
                : new SteadyOutput.Topic(request.path("bootstrap").asText(), prefix + "results", partitions)) {
            // Reading on to the end finds what was written after the last expected result.
            while (isReading || !output.isAtEnd()) {
                output.poll(check);
            }
        }
        return null;
    }

    /**
     * Waits for at least this long, and until the results have caught up with the load. The measurement of the latency
     * then begins. Returns false if they have not caught up in time.
     */
    boolean leadIn(long minMs) throws Exception {
        while (schedule.nowMs() < minMs || (!hasCaughtUp() && schedule.nowMs() < MAX_LEAD_IN_MS)) {
            pause();
        }
        check.beginMeasurement();
        return hasCaughtUp();
    }

    private boolean hasCaughtUp() {
        // A window stays open until its partition has a later record, which takes long at a low rate.
        if (job.equals("window")) {
            return check.visible() > 0;
        }
        return check.visible() >= check.expected(schedule.dueBefore(schedule.nowMs() - MAX_LAG_MS));
    }

    /** Ends the load, and waits for all its results. Fails if one is wrong, repeated or missing. */
    Map<String, Number> finish() throws Exception {
        long endMs = check.endMeasurement();
        isProducing = false;
        producing.get();
        if (job.equals("window")) {
            closeWindows();
        }
        producer.flush();
        if (refusal.get() != null) {
            throw refusal.get();
        }
        awaitResults();
        Map<String, Number> report = new HashMap<>(check.latency());
        report.put("records", sent);
        // A producer that the broker has slowed down is behind, too.
        report.put("behind_s", (schedule.nowMs() - Math.min(endMs, schedule.dueMs(sent))) / 1000.0);
        isReading = false;
        reading.get();
        return report;
    }

    /** Advances the time of each partition with a record whose own window stays open. */
    private void closeWindows() {
        long timestamp = schedule.originUnixMs() + schedule.dueMs(sent) + 2 * WINDOW_MS + WINDOW_GRACE_MS;
        for (int partition = 0; partition < partitions; partition++) {
            send(new ProducerRecord<>(prefix + "orders", partition, timestamp, "end", "{\"region\":\"end\"}"));
        }
    }

    private void awaitResults() throws Exception {
        int expected = check.expected(sent);
        long progressMs = schedule.nowMs();
        for (int visible = check.visible(); visible < expected; visible = check.visible()) {
            pause();
            if (check.visible() > visible) {
                progressMs = schedule.nowMs();
            } else if (schedule.nowMs() > progressMs + PATIENCE_MS) {
                throw new IllegalStateException((expected - visible) + " of " + expected + " records have no result");
            }
        }
    }

    /** Sleeps briefly, and passes on the failure of a thread. */
    private void pause() throws ExecutionException, InterruptedException {
        Thread.sleep(20);
        if (producing.isDone()) {
            producing.get();
        }
        if (reading.isDone()) {
            reading.get();
        }
    }

    void close() {
        isProducing = false;
        reading.cancel(true);
        producer.close(Duration.ZERO);
    }
}

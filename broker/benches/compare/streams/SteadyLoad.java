import com.fasterxml.jackson.databind.JsonNode;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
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

    /** The keys and regions of the records that precede the load begin with this. */
    static final String PRIMER = "primer";

    /** With this many keys for each partition, nearly all partitions of a repartition topic get one, too. */
    private static final int PRIMERS_PER_PARTITION = 5;

    /** The load ends early when this many records wait for their results, so that the rest takes little time. */
    private static final int MAX_BACKLOG = 150_000;

    /** The results have caught up when they are at most this far behind the load. */
    private static final long MAX_LAG_MS = 1000;

    private static final long MAX_LEAD_IN_MS = 8000;

    /** A commit of Streams waits for the brokers once for each task with state, so the first one can take minutes. */
    private static final Duration PRIMER_TIMEOUT = Duration.ofMinutes(4);

    private static final Duration RESULTS_TIMEOUT = Duration.ofSeconds(15);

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
    private final SteadyCheck check;
    private final AtomicInteger unacknowledged = new AtomicInteger();
    private final AtomicReference<Exception> refusal = new AtomicReference<>();
    private final FutureTask<Void> producing = new FutureTask<>(this::produce);
    private final FutureTask<Void> reading;
    private Schedule schedule;
    private volatile int sent;
    private volatile boolean isProducing = true;
    private volatile boolean isReading = true;
    private volatile boolean hasEndedEarly;

    SteadyLoad(JsonNode request) {
        job = request.path("job").asText();
        prefix = request.path("prefix").asText();
        partitions = request.path("partitions").asInt();
        Map<String, Object> config = Map.of("bootstrap.servers", request.path("bootstrap").asText());
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        check = new SteadyCheck(job, () -> sent);
        reading = new FutureTask<>(() -> read(request));
        new Thread(reading).start();
    }

    /**
     * Passes a few records through each partition, and waits for their results. Streams opens the RocksDB of a window
     * or a join at its first record, and at a low rate, the measurement would consist of such first records.
     */
    void prime() throws Exception {
        long now = System.currentTimeMillis();
        if (job.equals("window")) {
            // The records below close the window of these.
            sendPrimers("orders", now - 2 * WINDOW_MS);
            producer.flush();
        }
        sendPrimers("orders", now);
        if (job.equals("join")) {
            sendPrimers("payments", now);
        }
        int expected = job.equals("load") ? 0 : primers();
        if (!await(() -> unacknowledged.get() == 0 && check.primers() >= expected, PRIMER_TIMEOUT)) {
            throw new IllegalStateException("only " + check.primers() + " of the first " + expected + " results came");
        }
    }

    private int primers() {
        return PRIMERS_PER_PARTITION * partitions;
    }

    private void sendPrimers(String topic, long timestamp) {
        for (int number = 0; number < primers(); number++) {
            String key = PRIMER + number;
            String value = "{\"n\":0,\"region\":\"" + key + "\"}";
            send(new ProducerRecord<>(prefix + topic, number % partitions, timestamp, key, value));
        }
    }

    void start(int rate) {
        schedule = new Schedule(rate, System.nanoTime(), System.currentTimeMillis());
        check.follow(schedule);
        new Thread(producing).start();
    }

    static String region(int number) {
        return "r" + number % REGIONS;
    }

    static String value(int number) {
        return "{\"n\":" + number + ",\"region\":\"" + region(number) + "\"}";
    }

    private Void produce() {
        while (isProducing) {
            if (backlog() > MAX_BACKLOG) {
                hasEndedEarly = true;
                break;
            }
            int due = schedule.dueBefore(schedule.nowMs() + 1);
            while (sent < due && isProducing) {
                // The count rises first, because the result can arrive before `send` returns.
                send(record(sent++));
            }
            LockSupport.parkNanos((schedule.dueMs(sent) * 1000 - schedule.nowMicros()) * 1000);
        }
        return null;
    }

    /** Returns the number of records that are due, and still lack their acknowledgement or a result that is due. */
    private int backlog() {
        long nowMs = schedule.nowMs();
        int unstored = schedule.dueBefore(nowMs) - sent + unacknowledged.get();
        long completeMs = job.equals("window") ? endOfClosedWindows(nowMs) : nowMs;
        return Math.max(unstored, check.waiting(schedule.dueBefore(completeMs)));
    }

    private long endOfClosedWindows(long nowMs) {
        long graceBeganMs = nowMs - WINDOW_GRACE_MS;
        return graceBeganMs - (schedule.originUnixMs() + graceBeganMs) % WINDOW_MS;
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
        unacknowledged.incrementAndGet();
        producer.send(record, (metadata, error) -> {
            refusal.compareAndSet(null, error);
            unacknowledged.decrementAndGet();
        });
    }

    private Void read(JsonNode request) throws Exception {
        if (job.equals("load")) {
            return null;
        }
        try (SteadyOutput output = job.equals("sink")
                ? new SteadyOutput.Lines(Path.of(request.path("file").asText()))
                : new SteadyOutput.Topic(request.path("bootstrap").asText(), prefix + "results", partitions)) {
            while (isReading) {
                output.poll(check);
            }
            // This finds what was written after the last expected result.
            output.readToEnd(check);
        }
        return null;
    }

    /**
     * Waits for at least this long, and until the results have caught up with the load. The measurement of the latency
     * then begins. Returns false if they have not caught up in time.
     */
    boolean leadIn(long minMs) throws Exception {
        BooleanSupplier isSteady = () -> schedule.nowMs() >= minMs && hasCaughtUp();
        boolean isInTime = await(() -> hasEndedEarly || isSteady.getAsBoolean(), Duration.ofMillis(MAX_LEAD_IN_MS));
        if (!isInTime || hasEndedEarly) {
            return false;
        }
        check.beginMeasurement();
        return true;
    }

    private boolean hasCaughtUp() {
        // A window stays open until its partition has a later record, which takes long at a low rate.
        if (job.equals("window")) {
            return check.visible() > 0;
        }
        int overdue = schedule.dueBefore(Math.max(schedule.nowMs() - MAX_LAG_MS, 1));
        return check.waiting(overdue) <= 0;
    }

    /** Ends the load, and waits for its results for a limited time. Fails if one is wrong or repeated. */
    Map<String, Object> finish() throws Exception {
        check.endMeasurement();
        long endMs = schedule.nowMs();
        isProducing = false;
        producing.get();
        if (job.equals("window")) {
            closeWindows();
        }
        boolean isComplete = await(() -> unacknowledged.get() == 0 && check.waiting(sent) <= 0, RESULTS_TIMEOUT);
        Map<String, Object> report = new HashMap<>(check.latency());
        report.put("records", sent);
        report.put("primers", primers());
        report.put("unfinished", isComplete ? 0 : Math.max(check.waiting(sent), unacknowledged.get()));
        report.put("has_ended_early", hasEndedEarly);
        // A producer that the broker has slowed down is behind, too.
        report.put("behind_s", (schedule.nowMs() - Math.min(endMs, schedule.dueMs(sent))) / 1000.0);
        if (isComplete) {
            isReading = false;
            reading.get();
        }
        return report;
    }

    /** Advances the time of each partition with a record whose own window stays open. */
    private void closeWindows() {
        long timestamp = schedule.originUnixMs() + schedule.dueMs(sent) + 2 * WINDOW_MS + WINDOW_GRACE_MS;
        for (int partition = 0; partition < partitions; partition++) {
            send(new ProducerRecord<>(prefix + "orders", partition, timestamp, "end", "{\"region\":\"end\"}"));
        }
    }

    /** Returns false if the condition does not hold in time. Passes on the failure of a thread or of a record. */
    private boolean await(BooleanSupplier condition, Duration timeout) throws Exception {
        long deadline = System.nanoTime() + timeout.toNanos();
        while (true) {
            boolean holds = condition.getAsBoolean();
            if (producing.isDone()) {
                producing.get();
            }
            if (reading.isDone()) {
                reading.get();
            }
            if (refusal.get() != null) {
                throw refusal.get();
            }
            if (holds || System.nanoTime() - deadline > 0) {
                return holds;
            }
            Thread.sleep(20);
        }
    }

    void close() {
        isProducing = false;
        reading.cancel(true);
        producer.close(Duration.ZERO);
    }
}

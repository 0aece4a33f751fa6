import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.time.OffsetDateTime;
import java.util.BitSet;
import java.util.Map;
import java.util.function.IntSupplier;
import org.HdrHistogram.Histogram;

/**
 * Checks each result of a steady load, and finds the records that it makes visible. No record may become visible twice.
 * The latency has one sample for each of these records, so it does not matter how many of them a result combines.
 */
final class SteadyCheck {
    private static final ObjectMapper MAPPER = new ObjectMapper();

    private final String job;
    private final IntSupplier sent;
    private final BitSet visibleRecords = new BitSet();
    private final int[] countsOfRegions = new int[SteadyLoad.REGIONS];
    private final Histogram latencyMicros = new Histogram(3);
    private SteadyLoad.Schedule schedule;
    private volatile int primers;
    private volatile int visible;
    private long beginMs;
    private long endMs = Long.MAX_VALUE;

    SteadyCheck(String job, IntSupplier sent) {
        this.job = job;
        this.sent = sent;
    }

    synchronized void follow(SteadyLoad.Schedule schedule) {
        this.schedule = schedule;
    }

    /** Returns how many of the first records still wait for a result, or a negative number if later ones have one. */
    int waiting(int records) {
        return switch (job) {
            case "load" -> 0;
            // A result stands for two records. Of a joined pair, the payment becomes visible.
            case "filter" -> records - 2 * visible;
            case "join" -> records / 2 * 2 - 2 * visible;
            default -> records - visible;
        };
    }

    int visible() {
        return visible;
    }

    /** Returns the number of results of the records that precede the load. */
    int primers() {
        return primers;
    }

    /** Without this call, the latency is that of all records. */
    synchronized void beginMeasurement() {
        beginMs = schedule.nowMs();
        latencyMicros.reset();
    }

    synchronized void endMeasurement() {
        endMs = schedule.nowMs();
    }

    /** Returns the quantiles, or nothing if no result was due during the measurement. */
    synchronized Map<String, Double> latency() {
        if (latencyMicros.getTotalCount() == 0) {
            return Map.of();
        }
        return Map.of(
                "p50_ms", latencyMicros.getValueAtPercentile(50) / 1000.0,
                "p99_ms", latencyMicros.getValueAtPercentile(99) / 1000.0);
    }

    synchronized void accept(byte[] value) throws IOException {
        JsonNode result = value == null ? MAPPER.nullNode() : MAPPER.readTree(value);
        if (result.path("region").asText().startsWith(SteadyLoad.PRIMER)) {
            primers++;
            return;
        }
        require(result.path("n").isInt() && result.path("n").asInt() >= 0, result);
        int n = result.path("n").asInt();
        switch (job) {
            case "filter", "sink" -> {
                require(result.size() == 2 && hasRegionOf(n, result), result);
                require(job.equals("sink") || n % 2 == 0, result);
                reveal(n, schedule.dueMs(n), result);
            }
            case "join" -> {
                require(result.size() == 3 && hasRegionOf(n, result), result);
                require(n % 2 == 0 && result.path("payment").asInt() == n + 1, result);
                reveal(n + 1, schedule.dueMs(n + 1), result);
            }
            case "group" -> acceptTotal(n, result);
            case "window" -> acceptWindow(n, result);
            default -> throw new IllegalArgumentException("the job " + job + " has no results");
        }
    }

    /** A count must rise, and may skip values. It makes that many of the region's first records visible. */
    private void acceptTotal(int count, JsonNode result) {
        int region = regionOf(result);
        require(result.size() == 2 && count > countsOfRegions[region], result);
        for (int index = countsOfRegions[region]; index < count; index++) {
            int number = region + index * SteadyLoad.REGIONS;
            reveal(number, schedule.dueMs(number), result);
        }
        countsOfRegions[region] = count;
    }

    /** A window has one result, which is due when its grace period ends. */
    private void acceptWindow(int count, JsonNode result) {
        long startUnixMs = OffsetDateTime.parse(result.path("window_start").asText()).toInstant().toEpochMilli();
        require(result.size() == 3 && count > 0 && startUnixMs % SteadyLoad.WINDOW_MS == 0, result);
        long windowEndMs = startUnixMs - schedule.originUnixMs() + SteadyLoad.WINDOW_MS;
        int first = schedule.dueBefore(windowEndMs - SteadyLoad.WINDOW_MS);
        int limit = Math.min(schedule.dueBefore(windowEndMs), sent.getAsInt());
        int firstOfRegion = first + Math.floorMod(regionOf(result) - first, SteadyLoad.REGIONS);
        int visibleBefore = visible;
        for (int number = firstOfRegion; number < limit; number += SteadyLoad.REGIONS) {
            reveal(number, windowEndMs + SteadyLoad.WINDOW_GRACE_MS, result);
        }
        require(visible - visibleBefore == count, result);
    }

    private void reveal(int number, long dueMs, JsonNode result) {
        require(number < sent.getAsInt() && !visibleRecords.get(number), result);
        visibleRecords.set(number);
        visible++;
        if (beginMs <= dueMs && dueMs < endMs) {
            long micros = schedule.nowMicros() - dueMs * 1000;
            require(micros >= 0, result);
            latencyMicros.recordValue(micros);
        }
    }

    private static boolean hasRegionOf(int number, JsonNode result) {
        return result.path("region").asText().equals(SteadyLoad.region(number));
    }

    private static int regionOf(JsonNode result) {
        int region = Integer.parseUnsignedInt(result.path("region").asText().substring(1));
        require(hasRegionOf(region, result), result);
        return region;
    }

    private static void require(boolean condition, JsonNode result) {
        if (!condition) {
            throw new IllegalStateException("this result is wrong, early or repeated: " + result);
        }
    }
}

import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.HashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.function.Consumer;
import org.apache.kafka.clients.producer.ProducerRecord;

/** Generates the input of the queries. The same seed gives the same records in the same partitions. */
final class Events {
    /** The day of the last record of each partition, which closes the windows of all others. */
    static final String LAST_DAY = "2024-03-02";

    private static final long END = Instant.parse(LAST_DAY + "T12:00:00Z").toEpochMilli();
    /** 07:59:59 on the day before, which is a second before the hour at which the result of q14 changes. */
    static final long BEGIN = 1_709_279_999_000L;

    private static final int PARTITIONS = 2;
    static final int PER_MILLISECOND = 10;
    private static final DateTimeFormatter TIME =
            DateTimeFormatter.ofPattern("yyyy-MM-dd'T'HH:mm:ss.SSS").withZone(ZoneOffset.UTC);
    private static final List<String> STATES = List.of("AZ", "CA", "ID", "OR", "WA", "WY");
    private static final List<String> HOT_CHANNELS = List.of("Apple", "Baidu", "Facebook", "Google");

    private final Random random;
    private final Consumer<ProducerRecord<String, String>> sink;
    /** The auctions and bidders of the current millisecond. A repetition would leave the order of two bids open. */
    private final Set<List<Integer>> pairs = new HashSet<>();

    private int people;
    private int auctions;
    private long now = BEGIN;

    Events(long seed, Consumer<ProducerRecord<String, String>> sink) {
        this.random = new Random(seed);
        this.sink = sink;
    }

    /** Writes Nexmark's events. Of each 50, one is a person, three are auctions, and the others are bids. */
    void nexmark(int count) {
        for (int id = 0; id < 10_000; id++) {
            send("side", null, "" + id, object().put("id", id).put("label", "label-" + id));
        }
        for (int number = 0; number < count; number++) {
            if (number % PER_MILLISECOND == 0) {
                now++;
                pairs.clear();
            }
            int partition = random.nextInt(PARTITIONS);
            switch (number % 50) {
                case 0 -> send("person", partition, null, person());
                case 1, 2, 3 -> send("auction", partition, null, auction());
                default -> send("bid", partition, null, bid());
            }
        }
        now = END;
        for (int partition = 0; partition < PARTITIONS; partition++) {
            send("person", partition, null, person());
            send("auction", partition, null, auction());
            send("bid", partition, null, bid());
        }
    }

    /** Writes records of about 100 bytes with 1,000 keys. */
    void clicks(int count) {
        for (int number = 0; number < count; number++) {
            now = BEGIN + number / PER_MILLISECOND;
            ObjectNode click = object().put("id", number).put("region", random.nextBoolean() ? "eu" : "us");
            send("clicks", null, "user" + random.nextInt(1000), click.put("cents", price()).put("page", letters(48)));
        }
        now = END;
        for (int partition = 0; partition < PARTITIONS; partition++) {
            send("clicks", partition, "last" + partition, object().put("region", "us"));
        }
    }

    private ObjectNode person() {
        return object().put("id", people++)
                .put("name", letters(5) + " " + letters(7))
                .put("email", letters(7) + "@example.com")
                .put("card", Long.toString(random.nextLong(1L << 50, 1L << 53)))
                .put("city", letters(9))
                .put("state", STATES.get(random.nextInt(STATES.size())))
                .put("created", time(now))
                .put("extra", padding(130));
    }

    private ObjectNode auction() {
        long initialBid = price();
        return object().put("id", auctions++)
                .put("item", letters(12))
                .put("description", padding(50))
                .put("initial_bid", initialBid)
                .put("reserve", initialBid + price())
                .put("created", time(now))
                // On average, an auction lasts until 100 further ones have begun.
                .put("expires", time(now + 1 + random.nextInt(2 * 100 * 50 / 3 / PER_MILLISECOND)))
                .put("seller", choose(people, 1000, 0.75))
                .put("category", 10 + random.nextInt(5))
                .put("extra", padding(390));
    }

    private ObjectNode bid() {
        int auction = choose(auctions, 100, 0.5);
        int bidder = choose(people, 1000, 0.75);
        while (!pairs.add(List.of(auction, bidder))) {
            bidder = choose(people, 1000, 0);
        }
        boolean isHot = random.nextBoolean();
        int channel = random.nextInt(isHot ? HOT_CHANNELS.size() : 10_000);
        String url = "https://www.example.com/" + letters(4) + "/" + letters(4) + "/" + letters(4) + "/item.htm?page=1";
        return object().put("auction", auction)
                .put("bidder", bidder)
                .put("price", price())
                .put("channel", isHot ? HOT_CHANNELS.get(channel) : "channel-" + channel)
                .put("url", isHot || channel % 10 == 0 ? url : url + "&channel_id=" + channel)
                .put("created", time(now))
                .put("extra", padding(68));
    }

    /** Returns the hot id, which changes with every hundredth, or else a recent one or one of the next ten. */
    private int choose(int existing, int recent, double hotShare) {
        boolean isHot = random.nextDouble() < hotShare;
        return isHot ? (existing - 1) / 100 * 100 : random.nextInt(Math.max(existing - recent, 0), existing + 10);
    }

    /** Returns from 100 to 100,000,000 cents, with the same share in each power of ten. */
    private long price() {
        return (long) StrictMath.pow(10, random.nextDouble(2, 8));
    }

    private String padding(int meanLength) {
        return letters(random.nextInt(meanLength * 4 / 5, meanLength * 6 / 5 + 1));
    }

    private String letters(int length) {
        char[] letters = new char[length];
        for (int at = 0; at < length; at++) {
            letters[at] = (char) ('a' + random.nextInt(26));
        }
        return new String(letters);
    }

    private static String time(long milliseconds) {
        return TIME.format(Instant.ofEpochMilli(milliseconds));
    }

    private static ObjectNode object() {
        return JsonNodeFactory.instance.objectNode();
    }

    private void send(String topic, Integer partition, String key, ObjectNode value) {
        sink.accept(new ProducerRecord<>(topic, partition, now, key, value.toString()));
    }
}

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer that treats each record as its value says. See queues/jobs.rs. */
public final class Worker {
    private Worker() {}

    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", args[1], "client.id", "java-worker",
                "share.acknowledgement.mode", "explicit", "reconnect.backoff.max.ms", 500);
        KafkaShareConsumer<String, String> consumer =
                new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(args[2]));
        while (true) {
            try {
                work(consumer, consumer.poll(Duration.ofMillis(200)));
            } catch (KafkaException error) {
                System.out.println("failed: " + error);
            }
        }
    }

    private static void work(KafkaShareConsumer<String, String> consumer, ConsumerRecords<String, String> records) {
        StringBuilder accepted = new StringBuilder();
        for (ConsumerRecord<String, String> record : records) {
            short count = record.deliveryCount().orElseThrow();
            System.out.println("got " + record.value() + " " + count + " " + System.currentTimeMillis());
            AcknowledgeType type = switch (record.value().split("-")[0]) {
                case "reject" -> AcknowledgeType.REJECT;
                case "release" -> AcknowledgeType.RELEASE;
                case "retry" -> count > 1 ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE;
                default -> AcknowledgeType.ACCEPT;
            };
            consumer.acknowledge(record, type);
            if (type == AcknowledgeType.ACCEPT) {
                accepted.append(' ').append(record.value());
            }
        }
        if (!records.isEmpty()) {
            System.out.println("accepts" + accepted);
            if (consumer.commitSync().values().stream().noneMatch(Optional::isPresent)) {
                System.out.println("confirmed " + System.currentTimeMillis() + accepted);
            }
        }
    }
}

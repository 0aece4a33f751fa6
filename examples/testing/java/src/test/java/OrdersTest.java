import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import millrace.junit.Millrace;
import millrace.junit.Sandbox;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;

@Millrace
class OrdersTest {
    @Test
    @Millrace(topics = "../topics", secure = true)
    void theAddressIsMasked(Sandbox millrace) throws Exception {
        send(millrace, "{\"email\":\"ada@example.com\"}");
        assertEquals("{\"email\":\"***\"}", receive(millrace));
    }

    @Test
    void aRefusalReachesTheApplication(Sandbox millrace) {
        millrace.fail("Produce", "TOPIC_AUTHORIZATION_FAILED", 1);
        var error = assertThrows(ExecutionException.class, () -> send(millrace, "first"));
        assertInstanceOf(TopicAuthorizationException.class, error.getCause());
        assertEquals(0, millrace.pendingFaults());
    }

    static void send(Sandbox millrace, String value) throws Exception {
        try (var producer = new KafkaProducer<>(millrace.clientConfig(), new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", value)).get();
        }
    }

    static String receive(Sandbox millrace) {
        Map<String, Object> config = millrace.clientConfig();
        config.putAll(Map.of("group.id", "billing", "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            return consumer.poll(Duration.ofMinutes(1)).iterator().next().value();
        }
    }
}

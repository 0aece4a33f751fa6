import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The place where the results of a steady load appear. */
interface SteadyOutput extends Closeable {
    /** Waits briefly for new results, and gives them to the check. */
    void poll(SteadyCheck check) throws IOException, InterruptedException;

    boolean isAtEnd() throws IOException;

    /** The committed records of a topic. */
    final class Topic implements SteadyOutput {
        private final KafkaConsumer<byte[], byte[]> consumer;

        Topic(String bootstrap, String topic, int partitions) {
            Map<String, Object> config = Map.of(
                    "bootstrap.servers", bootstrap,
                    "isolation.level", "read_committed",
                    "auto.offset.reset", "earliest",
                    "allow.auto.create.topics", false);
            consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            consumer.assign(IntStream.range(0, partitions)
                    .mapToObj(partition -> new TopicPartition(topic, partition))
                    .toList());
        }

        @Override
        public void poll(SteadyCheck check) throws IOException {
            for (var record : consumer.poll(Duration.ofMillis(100))) {
                check.accept(record.value());
            }
        }

        @Override
        public boolean isAtEnd() {
            var ends = consumer.endOffsets(consumer.assignment());
            return ends.entrySet().stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue());
        }

        @Override
        public void close() {
            consumer.close();
        }
    }

    /** The lines of a growing file, which is read every millisecond. */
    final class Lines implements SteadyOutput {
        private final InputStream file;
        private final byte[] buffer = new byte[1 << 16];
        private final ByteArrayOutputStream line = new ByteArrayOutputStream();

        Lines(Path path) throws IOException {
            file = Files.newInputStream(path);
        }

        @Override
        public void poll(SteadyCheck check) throws IOException, InterruptedException {
            int length = file.read(buffer);
            for (int index = 0; index < length; index++) {
                if (buffer[index] == '\n') {
                    check.accept(line.toByteArray());
                    line.reset();
                } else {
                    line.write(buffer[index]);
                }
            }
            if (length < buffer.length) {
                Thread.sleep(1);
            }
        }

        @Override
        public boolean isAtEnd() throws IOException {
            return file.available() == 0;
        }

        @Override
        public void close() throws IOException {
            file.close();
        }
    }
}

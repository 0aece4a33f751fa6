import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListOffsetsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The place where the results of a steady load appear. */
interface SteadyOutput extends Closeable {
    /** Waits briefly for new results, and gives them to the check. */
    void poll(SteadyCheck check) throws IOException, InterruptedException;

    void readToEnd(SteadyCheck check) throws Exception;

    /** The committed records of a topic. */
    final class Topic implements SteadyOutput {
        private final String bootstrap;
        private final KafkaConsumer<byte[], byte[]> consumer;

        Topic(String bootstrap, String topic, int partitions) {
            this.bootstrap = bootstrap;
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
        public void readToEnd(SteadyCheck check) throws Exception {
            var latest = consumer.assignment().stream()
                    .collect(Collectors.toMap(partition -> partition, partition -> OffsetSpec.latest()));
            // On the consumer's connections, the request would wait behind a fetch.
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
                var ends = admin.listOffsets(latest, new ListOffsetsOptions(IsolationLevel.READ_COMMITTED));
                for (var end : ends.all().get().entrySet()) {
                    while (consumer.position(end.getKey()) < end.getValue().offset()) {
                        poll(check);
                    }
                }
            }
        }

        @Override
        public void close() {
            consumer.close(CloseOptions.timeout(Duration.ZERO));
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
        public void readToEnd(SteadyCheck check) throws IOException, InterruptedException {
            while (file.available() > 0) {
                poll(check);
            }
        }

        @Override
        public void close() throws IOException {
            file.close();
        }
    }
}

import io.apicurio.registry.utils.converter.avro.AvroData;
import java.io.IOException;
import java.util.Map;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

/** Decodes Avro for a sink as Apicurio's converter does, but with the schema in its config instead of a registry. */
public final class FixedAvro implements Converter {
  private static final int ID_BYTES = 5;

  private final AvroData data = new AvroData(100);
  private GenericDatumReader<Object> reader;
  private BinaryDecoder decoder;

  @Override
  public void configure(Map<String, ?> config, boolean isKey) {
    reader = new GenericDatumReader<>(new org.apache.avro.Schema.Parser().parse((String) config.get("schema")));
  }

  @Override
  public SchemaAndValue toConnectData(String topic, byte[] value) {
    decoder = DecoderFactory.get().binaryDecoder(value, ID_BYTES, value.length - ID_BYTES, decoder);
    try {
      return data.toConnectData(reader.getSchema(), reader.read(null, decoder));
    } catch (IOException error) {
      throw new DataException(error);
    }
  }

  @Override
  public byte[] fromConnectData(String topic, Schema schema, Object value) {
    throw new DataException("This converter is only for sinks");
  }
}

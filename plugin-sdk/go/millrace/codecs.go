package millrace

// A Codec checks and converts keys and values with the broker's codecs for Avro and Protobuf. Its errors name the field, and never contain
// the value.
type Codec struct{ number uint32 }

// NewCodec parses a schema. Call it once, in Validate of the config, because it counts towards the memory of the instance until that ends.
// The schema is a JSON object that has "avro" or "protobuf" with the text, and optionally "message", "references" and "id", as
// wit/codecs.wit describes.
func NewCodec(schema []byte) (*Codec, error) {
	number, err := parseSchema(schema)
	if err != nil {
		return nil, err
	}
	return &Codec{number}, nil
}

// Validate checks a key or a value. A field of Protobuf that the schema lacks is an error.
func (c *Codec) Validate(bytes []byte) error { return validateWith(c.number, bytes) }

// Decode returns the JSON of a key or a value. A field of Protobuf that the schema lacks is left out.
func (c *Codec) Decode(bytes []byte) ([]byte, error) { return decodeWith(c.number, bytes) }

// Encode returns the key or the value for JSON. A field that the schema lacks is an error.
func (c *Codec) Encode(json []byte) ([]byte, error) { return encodeWith(c.number, json) }

// Encodes the JSON of a value with the schema that is its config, and decodes it again. tests/clients/codecs.rs has its results.
package main

import (
	"encoding/json"

	"example.com/convert/millrace"
)

type config struct {
	Protobuf string `json:"protobuf"`
	codec    *millrace.Codec
}

func (c *config) Validate() error {
	schema, err := json.Marshal(c)
	if err == nil {
		c.codec, err = millrace.NewCodec(schema)
	}
	return err
}

func convert(record *millrace.Record, c *config) error {
	bytes, err := c.codec.Encode(record.Value())
	if err != nil {
		return err
	}
	if err := c.codec.Validate(bytes); err != nil {
		return err
	}
	value, err := c.codec.Decode(bytes)
	record.SetKey(bytes)
	record.SetValue(value)
	return err
}

func init() { millrace.Transform(convert) }

func main() {}

// Appends the text `suffix` of the config to every value, and rejects values that already have it.

package main

import (
	"bytes"
	"errors"

	"example.com/my-plugin/millrace"
)

type config struct {
	Suffix string
}

// Validate runs when a topic file is applied. An error refuses the file.
func (c *config) Validate() error {
	if c.Suffix == "" {
		return errors.New("`suffix`: expected a text")
	}
	return nil
}

// appendSuffix runs for each record.
func appendSuffix(record *millrace.Record, c *config) error {
	// A record without a value is a tombstone: on a compacted topic it deletes the key.
	if record.Value() == nil {
		return nil
	}
	if bytes.HasSuffix(record.Value(), []byte(c.Suffix)) {
		// The producer gets the reason.
		return errors.New("the value already has the suffix")
	}
	record.SetValue(append(record.Value(), c.Suffix...))
	return nil
}

func init() { millrace.Transform(appendSuffix) }

// The broker does not call main.
func main() {}

// Keeps the records whose value contains the text `contains` of the config, and tombstones.

package main

import (
	"bytes"
	"errors"

	"example.com/my-plugin/millrace"
)

type config struct {
	Contains string
}

// Validate runs when a topic file is applied. An error refuses the file.
func (c *config) Validate() error {
	if c.Contains == "" {
		return errors.New("`contains`: expected a text")
	}
	return nil
}

// keep runs for each record.
func keep(record *millrace.Record, c *config) (bool, error) {
	// A record without a value is a tombstone. Without it, a compacted topic would have its key for ever.
	return record.Value() == nil || bytes.Contains(record.Value(), []byte(c.Contains)), nil
}

func init() { millrace.Filter(keep) }

// The broker does not call main.
func main() {}

// Writes the records whose value contains the text `contains` of the config to the topic `then`, and the others to `otherwise`.

package main

import (
	"bytes"
	"errors"

	"example.com/my-plugin/millrace"
)

type config struct {
	Contains        string
	Then, Otherwise millrace.Output
}

// Validate runs when a topic file is applied. An error refuses the file.
func (c *config) Validate() error {
	if c.Contains == "" || c.Then.IsZero() || c.Otherwise.IsZero() {
		return errors.New("expected `contains`, `then` and `otherwise`")
	}
	return nil
}

// choose runs for each record.
func choose(record *millrace.Record, c *config) ([]millrace.Output, error) {
	// A record without a value is a tombstone. It deletes its key, which either topic may have.
	if record.Value() == nil {
		return []millrace.Output{c.Then, c.Otherwise}, nil
	}
	if bytes.Contains(record.Value(), []byte(c.Contains)) {
		return []millrace.Output{c.Then}, nil
	}
	return []millrace.Output{c.Otherwise}, nil
}

func init() { millrace.Route(choose) }

// The broker does not call main.
func main() {}

// Rejects the records whose value is longer than `limit` of the config.

package main

import (
	"errors"
	"fmt"

	"example.com/my-plugin/millrace"
)

type config struct {
	Limit int
}

// Validate runs when a topic file is applied. An error refuses the file.
func (c *config) Validate() error {
	if c.Limit <= 0 {
		return errors.New("`limit`: expected a positive number")
	}
	return nil
}

// validate runs for each record.
func validate(record *millrace.Record, c *config) (bool, error) {
	if length := len(record.Value()); length > c.Limit {
		// The producer gets the reason. It is also logged, so it should not contain the value.
		return false, fmt.Errorf("the value has %d bytes, and the limit is %d", length, c.Limit)
	}
	return true, nil
}

func init() { millrace.Filter(validate) }

// The broker does not call main.
func main() {}

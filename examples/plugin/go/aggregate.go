// Counts the records of each key in windows of `seconds`, and emits each new count. Records of earlier windows are left out.

package main

import (
	"errors"
	"strconv"

	"example.com/my-plugin/millrace"
)

type config struct {
	Seconds int64
}

// Validate runs when a topic file is applied. An error refuses the file.
func (c *config) Validate() error {
	if c.Seconds < 1 {
		return errors.New("`seconds`: expected at least 1")
	}
	return nil
}

// count runs for each record.
func count(record *millrace.Record, state millrace.State, c *config) error {
	if record.Key() == nil {
		return errors.New("the record has no key")
	}
	size := c.Seconds * 1000
	if start := state.Time() / size * size; record.Timestamp() >= start {
		before, _ := strconv.Atoi(string(state.Get(record.Key())))
		record.SetValue([]byte(strconv.Itoa(before + 1)))
		// The count is deleted when a record of a later window arrives.
		state.Put(record.Key(), record.Value(), start+size)
		record.Emit()
	}
	return nil
}

func init() { millrace.Aggregate(count) }

// The broker does not call main.
func main() {}

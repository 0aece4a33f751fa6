// count-by-window with the windows of the broker. A record with the value "refused" is added and then rejected.

package main

import (
	"encoding/json"
	"fmt"

	"example.com/totals/millrace"
)

type config struct {
	Window  json.RawMessage
	Updates bool
}

var windows = millrace.Windows[int]{Merge: func(a, b int) int { return a + b }}

func (c *config) Validate() error {
	if !c.Updates {
		windows.Close = result
	}
	return windows.Configure(c.Window)
}

func result(window millrace.Window[int], record *millrace.Record) error {
	record.SetKey(window.Key)
	record.SetValue(fmt.Appendf(nil, `{"start":%d,"end":%d,"count":%d}`, window.Start, window.End, window.Value))
	record.Emit()
	return nil
}

func count(record *millrace.Record, _ millrace.State, c *config) error {
	changed, err := windows.Add(record.Key(), record.Timestamp(), 1)
	if err == nil && string(record.Value()) == "refused" {
		_, err = windows.Add(record.Key(), -1, 1)
	}
	for _, window := range changed {
		if err == nil && c.Updates {
			err = result(window, record)
		}
	}
	return err
}

func init() { millrace.Aggregate(count) }

func main() {}

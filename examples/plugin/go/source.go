// Writes a numbered record at each interval. Replace the counter with a position in the other system.

package main

import (
	"fmt"
	"time"

	"example.com/my-plugin/connector"
)

// partition names what is read, such as a table or a file. Each source partition has its own offset.
var partition = connector.Partition{"counter": "main"}

type counter struct {
	Topic    string        `setting:"topic,required" doc:"The topic."`
	Interval time.Duration `setting:"interval.ms" default:"1000" doc:"The time between two records."`
	offset   struct {
		Next int64 `json:"next"`
	}
}

func (c *counter) Open(_ connector.Task, saved connector.Offsets) error {
	err := saved.Get(partition, &c.offset)
	fmt.Println("continuing at", c.offset.Next)
	return err
}

func (c *counter) Poll(polled *connector.Polled) error {
	polled.Add(c.Topic, connector.Record{Value: fmt.Appendf(nil, "record %d", c.offset.Next)})
	c.offset.Next++
	// The broker stores the records and the offset in one transaction.
	polled.SetOffset(partition, c.offset)
	polled.Idle(c.Interval)
	return nil
}

// The broker does not call main.
func init() { connector.RegisterSource[counter]() }
func main() {}

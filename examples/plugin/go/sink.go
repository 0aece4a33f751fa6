// Writes each record as a line to the log of the connector. Replace the standard output with the other system.

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"unicode/utf8"

	"example.com/my-plugin/connector"
)

type printer struct {
	Prefix string `setting:"prefix" default:"received" doc:"The beginning of each line."`
	buffer bytes.Buffer
}

// Open may connect to the other system, and return the offsets that are stored there.
func (p *printer) Open(connector.Task, []connector.Position) ([]connector.Position, error) {
	return nil, nil
}

func (p *printer) Put(batch *connector.Batch) error {
	for i, record := range batch.Records {
		if record.Value == nil || !utf8.Valid(record.Value) {
			// The setting `errors.tolerance` decides whether the task fails or skips the record.
			batch.Reject(i, errors.New("the value is not text"))
			continue
		}
		fmt.Fprintf(&p.buffer, "%s %d: %s\n", p.Prefix, record.Offset, record.Value)
	}
	return nil
}

// The broker saves the offset only after Flush, so no record is lost in the buffer.
func (p *printer) Flush(force bool) ([]connector.Position, error) {
	_, err := p.buffer.WriteTo(os.Stdout)
	return nil, err
}

// The broker does not call main.
func init() { connector.RegisterSink[printer]() }
func main() {}

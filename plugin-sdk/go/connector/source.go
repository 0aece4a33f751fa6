package connector

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"time"
)

// A Source reads from another system. It writes to the topic in its setting topic, or to topics that begin with its
// setting topic.prefix. It may also be a [Validator], a [Splitter], a [Committer] and a [SourceCloser].
//
// The broker stores records and offsets in one transaction. So a source that continues exactly at its saved offsets
// delivers each record exactly once.
type Source interface {
	// Open starts a task that continues at the saved offsets. These are the offsets of all tasks of the connector.
	Open(task Task, saved Offsets) error
	// Poll adds the next records and their offsets, at most until [Polled.IsFull]. An error discards them.
	Poll(polled *Polled) error
}

// A Committer is a source that confirms records to the other system.
type Committer interface {
	// Commit is called when all records and offsets so far are stored.
	Commit() error
}

// A SourceCloser is a source that cleans up when its task ends. It is not called after a failure.
type SourceCloser interface {
	// Close ends the task. If isStored is false, the records since the last commit may not be stored.
	Close(isStored bool) error
}

// RegisterSource makes the struct T the connector. Call it from init.
func RegisterSource[T any, _ interface {
	*T
	Source
}]() {
	registered = reflect.TypeFor[T]()
}

// A Partition names what a source reads, such as {"table": "orders"}. Each has its own offset, and only one task at a
// time may use it. A source that reads only one thing can use nil.
type Partition map[string]any

// Offsets has the JSON of an offset for the JSON of each [Partition].
type Offsets map[string]json.RawMessage

// Get decodes the offset of a partition into a struct or a map, which stays as it is if there is none. A number that is
// decoded into an interface becomes a [json.Number], so that it is not rounded. The error is fatal.
func (o Offsets) Get(partition Partition, offset any) error {
	key := partition.key()
	if saved := o[key]; saved != nil {
		if err := decode(saved, offset); err != nil {
			return Fatal(fmt.Errorf("the saved offset of %s cannot be read: %w", key, err))
		}
	}
	return nil
}

func (p Partition) key() string {
	if p == nil {
		return "{}"
	}
	return string(canonical(encode(p)))
}

func encode(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(Fatal(err))
	}
	return text
}

func decode(text []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(into)
}

// canonical returns JSON with sorted names and without spaces, so that equal values have equal texts.
func canonical(text []byte) []byte {
	var value any
	if err := decode(text, &value); err != nil {
		panic(Fatal(err))
	}
	return encode(value)
}

const (
	// fullBytes is the size of records at which a poll should end.
	fullBytes = 1 << 20
	// defaultIdle keeps a source that never calls Idle from asking the other system in a tight loop.
	defaultIdle = 250 * time.Millisecond
)

// Polled collects the records and offsets of one poll. A unit test can pass the zero value, and read its fields.
type Polled struct {
	// Wait is the time for which the poll may wait for records. It is 0 while earlier records are not stored yet.
	Wait time.Duration
	// Records has what Add, AddTo and Reject have added.
	Records []SourceRecord
	// Offsets has what SetOffset has set. A deleted offset is nil.
	Offsets Offsets

	size    int
	idle    time.Duration
	hasIdle bool
}

// A SourceRecord is a record that a source has added to a poll.
type SourceRecord struct {
	Record
	Topic string
	// Partition is -1 if the key decides.
	Partition int32
	// Rejection is nil unless the record could not be read properly.
	Rejection error
}

// Add adds a copy of a record. Its key decides the partition, and the records of a task without keys stay together.
func (p *Polled) Add(topic string, record Record) { p.AddTo(topic, -1, record) }

// AddTo adds a copy of a record for the partition with this number, modulo the number of partitions.
func (p *Polled) AddTo(topic string, partition int32, record Record) {
	// Drivers reuse their buffers for the next row.
	copied := Record{Key: bytes.Clone(record.Key), Value: bytes.Clone(record.Value), Time: record.Time}
	p.size += 4*sourceWords + len(record.Key) + len(record.Value)
	for _, header := range record.Headers {
		copied.Headers = append(copied.Headers, Header{header.Name, bytes.Clone(header.Value)})
		p.size += len(header.Name) + len(header.Value)
	}
	p.Records = append(p.Records, SourceRecord{Record: copied, Topic: topic, Partition: partition})
}

// Reject adds a record that could not be read properly. The setting errors.tolerance decides whether the task fails or
// skips it.
func (p *Polled) Reject(topic string, record Record, reason error) {
	p.Add(topic, record)
	p.Records[len(p.Records)-1].Rejection = orUnknown(reason)
}

// SetOffset sets the offset of a partition after the records of this poll. The offset must become a JSON object with
// encoding/json, which leaves out unexported fields. With nil, the saved offset is deleted.
func (p *Polled) SetOffset(partition Partition, offset any) {
	text := canonical(encode(offset))
	if string(text) == "null" {
		text = nil
	} else if text[0] != '{' || string(text) == "{}" {
		panic(Fatal(fmt.Errorf("an offset must be a map or a struct with exported fields, but %T is %s", offset, text)))
	}
	if p.Offsets == nil {
		p.Offsets = Offsets{}
	}
	p.Offsets[partition.key()] = text
}

// Idle tells the broker that another poll is useless for this time. This is better than sleeping, because the task can
// stop meanwhile. Without this call, the time is 250 ms after a poll that has neither records nor a new offset, and
// otherwise 0. So a source that waits for records itself should call Idle(0).
func (p *Polled) Idle(duration time.Duration) { p.idle, p.hasIdle = duration, true }

// IsFull returns true if the poll should end.
func (p *Polled) IsFull() bool { return p.size >= fullBytes }

// finish applies the offsets of a poll to the known ones, and removes those that change nothing, because each would
// cost the broker a transaction. It returns the time until the next poll.
func (p *Polled) finish(known Offsets) time.Duration {
	for partition, offset := range p.Offsets {
		switch {
		case bytes.Equal(known[partition], offset):
			delete(p.Offsets, partition)
		case offset == nil:
			delete(known, partition)
		default:
			known[partition] = offset
		}
	}
	if !p.hasIdle && len(p.Records) == 0 && len(p.Offsets) == 0 {
		return defaultIdle
	}
	return p.idle
}

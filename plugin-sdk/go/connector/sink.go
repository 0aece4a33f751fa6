package connector

import (
	"errors"
	"reflect"
)

// A Sink writes to another system, its target. It may also be a [Validator], a [Splitter], a [Flusher] and a
// [SinkCloser]. The broker itself has the settings topics and topics.regex.
//
// The broker saves the offset in a partition only after a flush, and only up to the first record that is not confirmed.
// So each record is delivered at least once. It is delivered exactly once if the target stores the offset together with
// the records, and Open returns it.
type Sink interface {
	// Open starts a task. Each assigned partition has the saved offset of its next record, or -1 if none is saved. Open
	// returns the offsets of the next records that the target itself has stored, or nil. They take precedence.
	Open(task Task, assigned []Position) (stored []Position, err error)
	// Put writes records, or buffers them if the sink is a [Flusher]. All that get no outcome are confirmed.
	Put(batch *Batch) error
}

// A Flusher is a sink that buffers records.
type Flusher interface {
	// Flush makes the confirmed records durable. Unless force is true, the sink may go on buffering some: it returns
	// the first such offset of each partition, and is called again within a second.
	Flush(force bool) (buffered []Position, err error)
}

// A SinkCloser is a sink that cleans up when its task ends. It is not called after a failure.
type SinkCloser interface {
	Close() error
}

// RegisterSink makes the struct T the connector. Call it from init.
func RegisterSink[T any, _ interface {
	*T
	Sink
}]() {
	registered = reflect.TypeFor[T]()
}

// A Position is an offset in a partition of a topic.
type Position struct {
	Topic     string
	Partition int32
	Offset    int64
}

// batchRecords limits a [Batch]. A call of the broker can have many times more records, and the statements of a driver
// for all of them would exceed the default limit of memory.
const batchRecords = 1000

// batchLength returns the number of records in the next batch. It keeps those with the same offset together.
func batchLength(offsets []int64) int {
	length := min(len(offsets), batchRecords)
	for length < len(offsets) && offsets[length] == offsets[length-1] {
		length++
	}
	return length
}

// A Batch has records of one partition, in order: at least one, and about 1,000 at most. The sink may keep them.
type Batch struct {
	Topic     string
	Partition int32
	Records   []SinkRecord
}

// A SinkRecord is a record that a sink gets.
type SinkRecord struct {
	Record
	// Offset may leave gaps. Records that a transform has made from one have the same offset, and are in the same
	// batch.
	Offset int64
	// Outcome and Reason are set by the methods of [Batch]. A unit test can read them.
	Outcome Outcome
	Reason  error
}

// An Outcome says what happened to a record in the target.
type Outcome uint8

// After Confirmed, the outcomes have the order of sink.wit.
const (
	Confirmed Outcome = iota
	Rejected
	Retry
	Uncertain
)

// Reject says that the target will never accept the record with this index. The setting errors.tolerance decides
// whether the task fails or skips it.
func (b *Batch) Reject(index int, reason error) {
	b.Records[index].Outcome, b.Records[index].Reason = Rejected, orUnknown(reason)
}

// Retry says that the target does not have the records from this index on, except for those that already have an
// outcome. The broker puts them again after a pause.
func (b *Batch) Retry(from int, reason error) { b.markFrom(from, Retry, reason) }

// Uncertain is like [Batch.Retry], for records that the target may have, for example after a timeout.
func (b *Batch) Uncertain(from int, reason error) { b.markFrom(from, Uncertain, reason) }

func (b *Batch) markFrom(from int, outcome Outcome, reason error) {
	for i := from; i < len(b.Records); i++ {
		if record := &b.Records[i]; record.Outcome == Confirmed {
			record.Outcome, record.Reason = outcome, reason
		}
	}
}

func orUnknown(reason error) error {
	if reason == nil {
		return errors.New("the connector gives no reason")
	}
	return reason
}

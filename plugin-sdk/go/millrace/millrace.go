// Package millrace is the SDK for Millrace plugins in Go. A plugin calls [Filter], [Transform], [Route], [Aggregate] or [Function] from its init
// function, as the world in wit/world.wit demands.
//
// The config of the topic file is decoded with encoding/json, and unknown keys are refused. If the config has a method Validate() error, its
// error refuses the topic file, too. An error for a record rejects the record with this reason. A panic fails the whole call.
//
// Output of fmt and log goes to the broker's log. Goroutines must not outlast a call, and nothing may sleep.
//
// The package also compiles for the host, so go test can call the plugin's function with a [Record].
package millrace

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"slices"
)

// plugin has the functions that the plugin has registered.
var plugin struct {
	configure func(config []byte) error
	filter    func(*Record) (bool, error)
	transform func(*Record) error
	route     func(*Record) ([]Output, error)
	aggregate func(*Record) error
	// evaluate returns the JSON of the result for the JSON of one call.
	evaluate func([]byte) ([]byte, error)
	// prepare gets all records of a call before the function above does. It is nil unless the plugin sends requests.
	prepare func([]Record)
	// wake answers a call without records.
	wake func(*Record) error
	// closeWindows is nil unless the plugin has windows.
	closeWindows func(*Record) error
	// fireTimers is nil unless the plugin has timers.
	fireTimers func(*Record) error
	// chooseOutputs is nil until the plugin has chosen the output of a result.
	chooseOutputs func([]uint32)
}

// Filter registers a function that returns true if a record is kept.
func Filter[Config any](keep func(*Record, *Config) (bool, error)) {
	config := configured[Config]()
	plugin.filter = func(record *Record) (bool, error) { return keep(record, config) }
}

// Transform registers a function that changes a record with its Set methods, or drops it.
func Transform[Config any](change func(*Record, *Config) error) {
	config := configured[Config]()
	plugin.transform = func(record *Record) error { return change(record, config) }
}

// Route registers a function that returns the outputs to which a record is written. A record without outputs is dropped.
// A tombstone needs every output that may have its key.
func Route[Config any](choose func(*Record, *Config) ([]Output, error)) {
	config := configured[Config]()
	plugin.route = func(record *Record) ([]Output, error) { return choose(record, config) }
}

// Aggregate registers a function that updates the state. For each result, it changes the record and calls [Record.Emit]. An error undoes all
// of that.
func Aggregate[Config any](add func(*Record, State, *Config) error) {
	config := configured[Config]()
	registerAggregate(func(record *Record, state State) error { return add(record, state, config) })
}

// Never is the expiry of an entry that stays until it is deleted.
const Never = math.MaxInt64

// State has the keys and values of an aggregate for one partition. They are committed together with the emitted records.
type State interface {
	// Time returns the stream time: the largest timestamp of the partition's records so far, or after a
	// repartition the time of the slowest upstream partition.
	Time() int64
	// Get returns the value of a key, or nil.
	Get(key []byte) []byte
	// Put sets the value of a key. It is deleted when the stream time reaches expires, unless that is [Never].
	// Compute it from the record's timestamp or from Time. A plugin that calls Time must use that.
	Put(key, value []byte, expires int64)
	// Delete deletes a key.
	Delete(key []byte)
	// Scan yields the keys from start on and before end, which may be nil, with their values.
	Scan(start, end []byte) iter.Seq2[[]byte, []byte]
}

// configured returns a config that is filled when the broker configures the plugin.
func configured[Config any]() *Config {
	config := new(Config)
	plugin.configure = func(text []byte) error {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(config); err != nil {
			return err
		}
		if config, ok := any(config).(interface{ Validate() error }); ok {
			return config.Validate()
		}
		return nil
	}
	return config
}

// Outputs has the topics in the outputs of the attachment. A unit test may set it.
var Outputs []string

// An Output is a topic in [Outputs], and a choice of the partition. By default, the key of the record chooses it. A config may have fields of
// this type, which are decoded from the names of topics. The zero value is no output.
type Output struct {
	// number is the position of the topic, from 1.
	number, partition uint32
}

// The partitions of route.wit that are no numbers.
const (
	byKey         = 0xffffffff
	samePartition = 0xfffffffe
)

// OutputNamed returns the output with this topic.
func OutputNamed(topic string) (Output, error) {
	position := slices.Index(Outputs, topic)
	if position < 0 {
		return Output{}, fmt.Errorf("`outputs` does not contain the topic %s", topic)
	}
	return Output{uint32(position + 1), byKey}, nil
}

// UnmarshalText decodes the name of a topic.
func (o *Output) UnmarshalText(topic []byte) (err error) {
	*o, err = OutputNamed(string(topic))
	return err
}

// IsZero returns true if the config did not name this output.
func (o Output) IsZero() bool { return o.number == 0 }

// Partition chooses the partition with this number, modulo the number of partitions. The highest bit is ignored.
func (o Output) Partition(number uint32) Output { return Output{o.number, number & 0x7fffffff} }

// SamePartition chooses the partition with the number of the one from which the record was read.
func (o Output) SamePartition() Output { return Output{o.number, samePartition} }

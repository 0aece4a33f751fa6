// The layout of records in types.wit and source.wit.

package connector

import (
	"encoding/binary"
	"time"
)

const (
	sinkWords   = 8
	sourceWords = 10
	null        = 0xffffffff
)

// readRecord returns the record that these words of an index describe.
func readRecord(data []byte, words []uint32) Record {
	part := func(start, length uint32) []byte {
		if length == null {
			return nil
		}
		// With more capacity, append would overwrite the next record.
		return data[start : start+length : start+length]
	}
	record := Record{Key: part(words[0], words[1]), Value: part(words[2], words[3])}
	if timestamp := int64(words[6]) | int64(words[7])<<32; timestamp >= 0 {
		record.Time = time.UnixMilli(timestamp)
	}
	rest := part(words[4], words[5])
	next := func() (content []byte) {
		length, size := binary.Varint(rest)
		if rest = rest[size:]; length >= 0 {
			content, rest = rest[:length:length], rest[length:]
		}
		return content
	}
	for len(rest) > 0 {
		record.Headers = append(record.Headers, Header{string(next()), next()})
	}
	return record
}

// appendRecord appends the bytes of a record to data, and its eight words to index.
func appendRecord(data []byte, index []uint32, record *Record) ([]byte, []uint32) {
	length := func(content []byte) int64 {
		if content == nil {
			return -1
		}
		return int64(len(content))
	}
	for _, part := range [][]byte{record.Key, record.Value} {
		index = append(index, uint32(len(data)), uint32(length(part)))
		data = append(data, part...)
	}
	start := len(data)
	for _, header := range record.Headers {
		data = append(binary.AppendVarint(data, int64(len(header.Name))), header.Name...)
		data = append(binary.AppendVarint(data, length(header.Value)), header.Value...)
	}
	timestamp := int64(-1)
	if !record.Time.IsZero() {
		timestamp = record.Time.UnixMilli()
	}
	return data, append(index, uint32(start), uint32(len(data)-start), uint32(timestamp), uint32(timestamp>>32))
}

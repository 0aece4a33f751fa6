package millrace

import (
	"encoding/json"
	"errors"
	"fmt"
)

// A Window has the merged values of the records of one key. It includes the millisecond Start, and excludes End.
type Window[T any] struct {
	Key        []byte
	Start, End int64
	Value      T
}

// Windows group the records of an aggregate by their time.
//
// The values are stored as JSON in the state, with keys that begin with "window/", "sessions/" and "times/". So a plugin can have one
// Windows, and the fields of T must be exported. The methods need a broker or "millrace plugin test": in go test they fail.
type Windows[T any] struct {
	// Merge combines two values. Their order must not matter.
	Merge func(a, b T) T
	// Close, which may be nil, gets each window that closes, after the plugin's function. For each result, it changes the record and calls
	// [Record.Emit]. The record has the window's last millisecond as its timestamp. If the time has advanced without a record, it has
	// nothing else. An error rejects the record.
	Close func(Window[T], *Record) error
}

// A merge is a value that the broker needs: that of the record, combined with the stored ones.
type merge struct {
	isWindow   bool
	start, end int64
	stored     [][]byte
}

// Configure sets how records are grouped. Call it from the Validate method of the config, with a field Window of the type json.RawMessage.
func (w *Windows[T]) Configure(table json.RawMessage) error {
	if w.Merge == nil {
		return errors.New("the windows need a function Merge")
	}
	config, err := json.Marshal(struct {
		Window json.RawMessage `json:"window,omitempty"`
	}{table})
	if err == nil {
		err = declareWindows(config)
	}
	if err == nil {
		plugin.closeWindows = w.closeAll
	}
	return err
}

// Add adds a value to the open windows of a key at this time, and returns them. It fails if the time is negative, if the key has more than
// 8,000 KiB, or if the record is late and the config has late = "reject".
func (w *Windows[T]) Add(key []byte, time int64, value T) (changed []Window[T], err error) {
	added, err := encodeValue(value)
	if err != nil {
		return nil, err
	}
	merges, err := beginAdd(key, time)
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(merges))
	for i, merge := range merges {
		if value, err = w.merged(added, merge.stored); err != nil {
			return nil, err
		}
		if values[i], err = encodeValue(value); err != nil {
			return nil, err
		}
		if merge.isWindow {
			changed = append(changed, Window[T]{append([]byte{}, key...), merge.start, merge.end, value})
		}
	}
	finishAdd(values)
	return changed, nil
}

// merged decodes the added value anew, because Merge may change its arguments.
func (w *Windows[T]) merged(added []byte, stored [][]byte) (T, error) {
	value, err := decodeValue[T](added)
	if err != nil {
		return value, errors.New("the value of a window cannot be stored: its type cannot be decoded from its JSON")
	}
	for _, text := range stored {
		other, err := decodeValue[T](text)
		if err != nil {
			return value, err
		}
		value = w.Merge(other, value)
	}
	return value, nil
}

func (w *Windows[T]) closeAll(record *Record) error {
	closed, err := takeClosed()
	if err != nil || w.Close == nil {
		return err
	}
	for _, window := range closed {
		value, err := decodeValue[T](window.Value)
		if err == nil {
			record.SetTimestamp(window.End - 1)
			err = w.Close(Window[T]{window.Key, window.Start, window.End, value}, record)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func encodeValue(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, fmt.Errorf("the value of a window cannot be stored: %w", err)
	}
	return text, nil
}

func decodeValue[T any](text []byte) (value T, err error) {
	if json.Unmarshal(text, &value) != nil {
		err = errors.New("the state has an entry that is not of these windows; the plugin must begin anew")
	}
	return value, err
}

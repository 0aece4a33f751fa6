package millrace

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
)

// Function registers a function that queries can call. It returns a result, or a result and an error that rejects the record.
//
// encoding/json converts the arguments and the result. An integer that does not fit its parameter fails the call. A [json.Number] keeps all
// digits of a decimal, and a parameter of the type any gets its numbers in that form. If an argument is null and its parameter cannot be nil,
// the result is null without a call. Within a slice or a struct, null becomes the zero value, so use pointers there.
func Function(compute any) {
	configured[struct{}]()
	registerFunction(reflect.ValueOf(compute))
}

// FunctionWithConfig is like [Function] for a function whose last parameter is a *Config.
func FunctionWithConfig[Config any](compute any) {
	registerFunction(reflect.ValueOf(compute), reflect.ValueOf(configured[Config]()))
}

// registerFunction registers a function that gets the config, if there is one, after its arguments.
func registerFunction(compute reflect.Value, config ...reflect.Value) {
	if err := checkSignature(compute, config); err != nil {
		plugin.configure = func([]byte) error { return err }
		return
	}
	count := compute.Type().NumIn() - len(config)
	plugin.evaluate = func(call []byte) ([]byte, error) {
		var texts []json.RawMessage
		if json.Unmarshal(call, &texts) != nil || len(texts) != count {
			return nil, fmt.Errorf("the function takes %d arguments, but the call has %d", count, len(texts))
		}
		values := make([]reflect.Value, count, count+1)
		for at, text := range texts {
			values[at] = reflect.New(compute.Type().In(at)).Elem()
			if string(text) == "null" && !canBeNil(values[at].Kind()) {
				return text, nil
			}
			// The error of the decoder may quote the argument, and the reason is logged.
			if readArgument(text, values[at]) != nil {
				return nil, fmt.Errorf("argument %d does not fit the type %s", at+1, values[at].Type())
			}
		}
		results := compute.Call(append(values, config...))
		if len(results) == 2 && !results[1].IsNil() {
			return nil, results[1].Interface().(error)
		}
		return writeResult(results[0])
	}
}

func checkSignature(compute reflect.Value, config []reflect.Value) error {
	if compute.Kind() != reflect.Func || compute.Type().IsVariadic() {
		return fmt.Errorf("millrace.Function needs a function with a fixed number of parameters")
	}
	signature := compute.Type()
	if signature.NumOut() != 1 && (signature.NumOut() != 2 || signature.Out(1) != reflect.TypeFor[error]()) {
		return fmt.Errorf("%s must return a result, or a result and an error", signature)
	}
	if last := signature.NumIn() - 1; len(config) > 0 && (last < 0 || signature.In(last) != config[0].Type()) {
		return fmt.Errorf("the last parameter of %s must be a %s", signature, config[0].Type())
	}
	return nil
}

func canBeNil(kind reflect.Kind) bool {
	return kind == reflect.Pointer || kind == reflect.Interface || kind == reflect.Slice || kind == reflect.Map
}

// nonFinite has the floats for which JSON has no numbers, by the JSON that stands for them.
var nonFinite = map[string]float64{`"NaN"`: math.NaN(), `"Infinity"`: math.Inf(1), `"-Infinity"`: math.Inf(-1)}

func readArgument(text []byte, into reflect.Value) error {
	if number, isSpecial := nonFinite[string(text)]; isSpecial {
		if into.Kind() == reflect.Pointer {
			into.Set(reflect.New(into.Type().Elem()))
			into = into.Elem()
		}
		if into.CanFloat() {
			into.SetFloat(number)
			return nil
		}
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(into.Addr().Interface())
}

func writeResult(result reflect.Value) ([]byte, error) {
	text, err := json.Marshal(result.Interface())
	if err == nil {
		return text, nil
	}
	if value := reflect.Indirect(reflect.ValueOf(result.Interface())); value.CanFloat() {
		for text, number := range nonFinite {
			if number == value.Float() || math.IsNaN(number) && math.IsNaN(value.Float()) {
				return []byte(text), nil
			}
		}
	}
	return nil, fmt.Errorf("this result of the type %s has no form in JSON", result.Type())
}

// The imports of http.wit. Only the functions that register a plugin with requests refer to them, so the linker leaves them out of others.

package millrace

import (
	"errors"
	"runtime"
	"strings"
	"sync"
	"unsafe"
)

//go:wasmimport millrace:plugin/http@0.1.1 begin
func hostBeginRequests(keys unsafe.Pointer, count uint32)

//go:wasmimport millrace:plugin/http@0.1.1 send
func hostSend(method, url string, headers unsafe.Pointer, headerCount uint32, body string)

//go:wasmimport millrace:plugin/http@0.1.1 next
func hostNextTurn(result unsafe.Pointer)

// optionalList is an option<list>.
type optionalList struct {
	isSome bool
	list   list
}

// turn is an option<turn>. It is not on a stack, because that may move during a call.
var turn struct {
	isSome   bool
	index    uint32
	response struct {
		isSome bool
		value  struct {
			status        uint16
			headers, body list
		}
	}
	failure optionalList
}

type exchange struct {
	response Response
	err      error
}

// runAll calls a function for each record in a goroutine, and lets that run only in the turns that the broker gives it.
func runAll(records []Record, each func(index int, http HTTP)) {
	keys := make([]optionalList, len(records))
	for i := range records {
		keys[i] = optionalList{records[i].Key() != nil, lower(records[i].Key())}
	}
	hostBeginRequests(unsafe.Pointer(unsafe.SliceData(keys)), uint32(len(keys)))
	// A turn ends with a request, or with nil when the function has returned.
	endOfTurn, waiting := make(chan *Request), map[int]chan exchange{}
	for index, ended, isSome := nextTurn(); isSome; index, ended, isSome = nextTurn() {
		position = index
		if answers, isWaiting := waiting[index]; isWaiting {
			answers <- ended
		} else {
			waiting[index] = make(chan exchange)
			go runOne(index, each, endOfTurn, waiting[index])
		}
		if request := <-endOfTurn; request != nil {
			sendRequest(request)
		} else {
			delete(waiting, index)
		}
	}
}

func runOne(index int, each func(int, HTTP), endOfTurn chan<- *Request, answers <-chan exchange) {
	defer explainPanic(true)
	// The function may start goroutines of its own.
	var one sync.Mutex
	each(index, func(request Request) (Response, error) {
		one.Lock()
		defer one.Unlock()
		endOfTurn <- &request
		ended := <-answers
		return ended.response, ended.err
	})
	endOfTurn <- nil
}

func nextTurn() (index int, ended exchange, isSome bool) {
	defer release(arguments.used)
	if hostNextTurn(unsafe.Pointer(&turn)); !turn.isSome {
		return 0, ended, false
	}
	text := func(from list) string { return string(lift[byte](from)) }
	if found := turn.response.value; turn.response.isSome {
		ended.response = Response{int(found.status), map[string]string{}, owned(found.body)}
		for _, header := range lift[[2]list](found.headers) {
			ended.response.Headers[text(header[0])] = text(header[1])
		}
	} else if turn.failure.isSome {
		ended.err = errors.New(text(turn.failure.list))
	}
	return int(turn.index), ended, true
}

func sendRequest(request *Request) {
	var texts [][]byte
	for name, value := range request.Headers {
		texts = append(texts, []byte(strings.ToValidUTF8(name, "\uFFFD")), []byte(strings.ToValidUTF8(value, "\uFFFD")))
	}
	headers := make([]list, len(texts))
	for i, text := range texts {
		headers[i] = lower(text)
	}
	hostSend(request.Method, request.URL, unsafe.Pointer(unsafe.SliceData(headers)), uint32(len(headers)/2), string(request.Body))
	runtime.KeepAlive(texts)
}

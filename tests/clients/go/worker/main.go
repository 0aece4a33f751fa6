// A share consumer of franz-go that treats each record as its value says. See ../../queues/jobs.rs.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func status(record *kgo.Record) kgo.AckStatus {
	kind, _, _ := strings.Cut(string(record.Value), "-")
	switch {
	case kind == "reject":
		return kgo.AckReject
	case kind == "release", kind == "retry" && record.DeliveryCount() == 1:
		return kgo.AckRelease
	}
	return kgo.AckAccept
}

func main() {
	var failed atomic.Bool
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ShareGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[3]),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.AlwaysRetryEOF(),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if !results.Ok() {
				failed.Store(true)
			}
		}),
	)
	if err != nil {
		panic(err)
	}
	for {
		accepted := ""
		failed.Store(false)
		for _, record := range client.PollFetches(context.Background()).Records() {
			fmt.Println("got", string(record.Value), record.DeliveryCount(), time.Now().UnixMilli())
			if status(record) == kgo.AckAccept {
				// Before the acknowledgement, which the client may send at once.
				fmt.Println("accepts", string(record.Value))
				accepted += " " + string(record.Value)
			}
			record.Ack(status(record))
		}
		if client.FlushAcks(context.Background()) == nil && !failed.Load() {
			fmt.Printf("confirmed %d%s\n", time.Now().UnixMilli(), accepted)
		}
	}
}

// The load of ../../queues/cost.rs: fills a queue with records of 100 bytes, or lets consumers accept them all.
//
//	drain kafka|amqp ADDRESS QUEUE fill RECORDS [KEYS]
//	drain kafka|amqp ADDRESS QUEUE take RECORDS CONSUMERS PID
//
// `take` prints the seconds and the clock ticks of the process PID for the records after the first tenth, in which the consumers
// join, and the share of the consumer that got the fewest.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"math/big"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The records that a consumer asks for at once. It is the default of Java's consumer and of franz-go.
const atOnce = 500

var background = context.Background()

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func value() []byte {
	bytes := make([]byte, 100)
	must(rand.Read(bytes))
	return bytes
}

// Returns one of KEYS keys at random, or no key without that argument.
func key() []byte {
	if len(os.Args) <= 6 {
		return nil
	}
	return must(rand.Int(rand.Reader, big.NewInt(int64(must(strconv.Atoi(os.Args[6])))))).Append(nil, 10)
}

func fillTopic(address, topic string, records int) {
	client := must(kgo.NewClient(kgo.SeedBrokers(address), kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchMaxBytes(16<<10), kgo.ProducerBatchCompression(kgo.NoCompression())))
	for range records {
		client.Produce(background, &kgo.Record{Key: key(), Value: value()}, func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(background))
}

func readTopic(address, topic string, count func(int)) {
	client := must(kgo.NewClient(kgo.SeedBrokers(address), kgo.ShareGroup(topic), kgo.ConsumeTopics(topic),
		kgo.ShareMaxRecords(atOnce)))
	for {
		// The next poll accepts the records.
		count(client.PollFetches(background).NumRecords())
	}
}

func channel(address string) *amqp.Channel {
	return must(must(amqp.Dial("amqp://guest:guest@" + address)).Channel())
}

func fillQueue(address, queue string, records int) {
	channel := channel(address)
	must(channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"}))
	check(channel.Confirm(false))
	for n := 1; n <= records; n++ {
		message := amqp.Publishing{Body: value(), DeliveryMode: amqp.Persistent}
		confirmation := must(channel.PublishWithDeferredConfirm("", queue, false, false, message))
		if (n%1000 == 0 || n == records) && !confirmation.Wait() {
			panic("a message is refused")
		}
	}
}

func readQueue(address, queue string, count func(int)) {
	channel := channel(address)
	check(channel.Qos(atOnce, 0, false))
	messages := must(channel.Consume(queue, "", false, false, false, false, nil))
	for message := range messages {
		if message.DeliveryTag%(atOnce/5) == 0 {
			check(message.Ack(true))
		}
		count(1)
	}
}

func ticks(pid string) int {
	_, rest, _ := strings.Cut(string(must(os.ReadFile("/proc/"+pid+"/stat"))), ") ")
	fields := strings.Fields(rest)
	return must(strconv.Atoi(fields[11])) + must(strconv.Atoi(fields[12]))
}

func main() {
	fill, read := fillTopic, readTopic
	if os.Args[1] == "amqp" {
		fill, read = fillQueue, readQueue
	}
	address, queue, records := os.Args[2], os.Args[3], must(strconv.Atoi(os.Args[5]))
	if os.Args[4] == "fill" {
		fill(address, queue, records)
		return
	}
	var total atomic.Int64
	each := make([]atomic.Int64, must(strconv.Atoi(os.Args[6])))
	for i := range each {
		go read(address, queue, func(n int) {
			each[i].Add(int64(n))
			total.Add(int64(n))
		})
	}
	reach := func(wanted int) int64 {
		for total.Load() < int64(wanted) {
			time.Sleep(2 * time.Millisecond)
		}
		return total.Load()
	}
	first := reach(records / 10)
	began, before := time.Now(), ticks(os.Args[7])
	last := reach(records)
	seconds, used := time.Since(began).Seconds(), ticks(os.Args[7])-before
	counts := make([]int64, len(each))
	for i := range each {
		counts[i] = each[i].Load()
	}
	fmt.Println(last-first, seconds, used, float64(slices.Min(counts)*int64(len(each)))/float64(last))
}

// The application of `applications/ShareWorker.java` with franz-go. It has the same arguments and the same output.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

type partition struct {
	topic string
	index int32
}

// The partitions in which an acknowledgement has failed since the last poll.
var failed sync.Map

func noteFailures(_ *kgo.Client, results kgo.ShareAckResults) {
	for _, result := range results {
		if result.Err != nil {
			failed.Store(partition{result.Topic, result.Partition}, true)
		}
	}
}

func planned(record *kgo.Record) kgo.AckStatus {
	plan, _, _ := strings.Cut(string(record.Value), " ")
	return kgo.AckStatus(plan[min(int(record.DeliveryCount()), len(plan))-1] - '0')
}

func flush(client *kgo.Client) {
	if err := client.FlushAcks(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func work(client *kgo.Client) {
	fetches := client.PollFetches(context.Background())
	received, records := time.Now().UnixMilli(), fetches.Records()
	fetches.EachError(func(_ string, _ int32, err error) {
		if code, isOfBroker := errors.AsType[*kerr.Error](err); isOfBroker && !code.Retriable {
			fmt.Println("error", err)
		}
	})
	failed.Clear()
	for _, record := range records {
		if strings.HasSuffix(string(record.Value), " slow") {
			record.Ack(kgo.AckRenew)
			flush(client)
		}
		record.Ack(planned(record))
	}
	flush(client)
	for _, record := range records {
		_, hasFailed := failed.Load(partition{record.Topic, record.Partition})
		fmt.Println(record.Topic, record.Partition, record.Offset, received, record.DeliveryCount(), !hasFailed, string(record.Value))
	}
}

func main() {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ShareGroup(os.Args[2]), kgo.ConsumeTopics(os.Args[4:]...),
		kgo.ShareMaxRecords(50), kgo.ShareAckCallback(noteFailures), kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.MetadataMinAge(200 * time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 200 * time.Millisecond }),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	}
	if os.Args[3] == "record_limit" {
		options = append(options, kgo.ShareMaxRecordsStrict())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	for {
		work(client)
	}
}

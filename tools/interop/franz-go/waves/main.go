// Writes to all partitions of a topic at a rate that rises and falls, and reads the records in a group. Arguments: brokers, topic, partitions.
//
// The value of a record is the offset that it must get. The program prints "wave" after each period, and "error" with everything that
// the client retries. After SIGTERM it reads up to the last record, and prints their number. It fails if one is lost, repeated or moved.
package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	tick              = 20 * time.Millisecond
	ticksPerWave      = 150
	recordsPerTickMax = 40
)

type errorPrinter struct{}

func (errorPrinter) Level() kgo.LogLevel { return kgo.LogLevelInfo }

func (errorPrinter) Log(_ kgo.LogLevel, message string, pairs ...any) {
	for _, value := range pairs {
		if err, isError := value.(error); isError {
			fmt.Println("error", message, err)
		}
	}
}

func verify(record *kgo.Record, err error) {
	if err != nil || string(record.Value) != strconv.FormatInt(record.Offset, 10) {
		log.Fatalf("partition %d has record %s at offset %d: %v", record.Partition, record.Value, record.Offset, err)
	}
}

// A member reads records again if it has to rejoin its group.
func consume(client *kgo.Client, partitions int, read *atomic.Int64) {
	next := make([]int64, partitions)
	for {
		client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
			verify(record, nil)
			if expected := &next[record.Partition]; record.Offset > *expected {
				log.Fatalf("partition %d skips from offset %d to %d", record.Partition, *expected, record.Offset)
			} else if record.Offset == *expected {
				*expected++
				read.Add(1)
			}
		})
	}
}

// Returns the number of records.
func produce(stopped context.Context, client *kgo.Client, partitions int) int {
	sent := 0
	for ticks := 1; stopped.Err() == nil; ticks++ {
		height := (1 - math.Cos(2*math.Pi*float64(ticks)/ticksPerWave)) / 2
		for range int(math.Ceil(height * height * recordsPerTickMax)) {
			record := &kgo.Record{Partition: int32(sent % partitions), Value: []byte(strconv.Itoa(sent / partitions))}
			client.Produce(context.Background(), record, verify)
			sent++
		}
		if ticks%ticksPerWave == 0 {
			fmt.Println("wave")
		}
		time.Sleep(tick)
	}
	return sent
}

func main() {
	stopped, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	partitions, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.WithLogger(errorPrinter{}), kgo.MetadataMinAge(200*time.Millisecond),
		kgo.DefaultProduceTopic(os.Args[2]), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(os.Args[2]), kgo.ConsumeTopics(os.Args[2]), kgo.AutoCommitInterval(200*time.Millisecond),
	)
	if err != nil {
		log.Fatal(err)
	}
	var read atomic.Int64
	go consume(client, partitions, &read)
	sent := produce(stopped, client, partitions)
	if err := client.Flush(context.Background()); err != nil {
		log.Fatal(err)
	}
	for read.Load() < int64(sent) {
		time.Sleep(tick)
	}
	fmt.Println("records", sent)
}

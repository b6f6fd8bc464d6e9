// Sends and receives a record with franz-go for each login in the JSON array on standard input. Prints the array of the
// outcomes: the value that was received, or the error.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type login struct{ Address, Protocol, Mechanism, User, Secret, Authority, Key, Topic string }

func (l login) tlsConfig() (*tls.Config, error) {
	authority, err := os.ReadFile(l.Authority)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if l.Key != "" {
		config.Certificates = make([]tls.Certificate, 1)
		config.Certificates[0], err = tls.LoadX509KeyPair(l.Key, l.Key)
	}
	return config, err
}

func (l login) exchange() (string, error) {
	options := []kgo.Opt{kgo.SeedBrokers(l.Address), kgo.ConsumerGroup(l.Topic), kgo.ConsumeTopics(l.Topic)}
	if strings.HasSuffix(l.Protocol, "SSL") {
		config, err := l.tlsConfig()
		if err != nil {
			return "", err
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	if l.Mechanism != "" {
		options = append(options, kgo.SASL(map[string]sasl.Mechanism{
			"PLAIN":         plain.Auth{User: l.User, Pass: l.Secret}.AsMechanism(),
			"SCRAM-SHA-256": scram.Auth{User: l.User, Pass: l.Secret}.AsSha256Mechanism(),
			"SCRAM-SHA-512": scram.Auth{User: l.User, Pass: l.Secret}.AsSha512Mechanism(),
			"OAUTHBEARER":   oauth.Auth{Token: l.Secret}.AsMechanism(),
		}[l.Mechanism]))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return "", err
	}
	defer client.Close()
	background := context.Background()
	if err := client.Ping(background); err != nil {
		return "", err
	}
	if err := client.ProduceSync(background, &kgo.Record{Topic: l.Topic, Value: []byte(l.Topic)}).FirstErr(); err != nil {
		return "", err
	}
	for {
		fetches := client.PollFetches(background)
		if err := fetches.Err(); err != nil {
			return "", err
		}
		if records := fetches.Records(); len(records) > 0 {
			return string(records[0].Value), nil
		}
	}
}

func main() {
	var logins []login
	if err := json.NewDecoder(os.Stdin).Decode(&logins); err != nil {
		log.Fatal(err)
	}
	var outcomes []string
	for _, each := range logins {
		outcome, err := each.exchange()
		if err != nil {
			outcome = err.Error()
		}
		outcomes = append(outcomes, outcome)
	}
	if err := json.NewEncoder(os.Stdout).Encode(outcomes); err != nil {
		log.Fatal(err)
	}
}

package main

import (
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/flow/kafka"
)

// kafkaFlags holds the flags with which `tidegate flows` and `tidegate flows replay` read
// akvorado's Kafka topic.
type kafkaFlags struct{ kafka.Config }

const defaultSASLMechanism = "scram-sha-512"

func (o *kafkaFlags) addFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&o.Brokers, "kafka", nil, "read akvorado's topic of raw flows from these Kafka brokers, host:port")
	f.StringVar(&o.Topic, "kafka-topic", kafka.DefaultTopic, "Kafka topic name, including its version suffix")
	f.BoolVar(&o.TLS, "kafka-tls", false, "connect with TLS; implied by --kafka-ca and --kafka-cert")
	f.StringVar(&o.CAFile, "kafka-ca", "", "PEM file with the brokers' CA (default: system CAs)")
	f.StringVar(&o.CertFile, "kafka-cert", "", "PEM file with a client certificate")
	f.StringVar(&o.KeyFile, "kafka-key", "", "PEM file with the client certificate's private key")
	f.StringVar(&o.User, "kafka-user", "", "SASL user")
	f.StringVar(&o.PasswordFile, "kafka-password-file", "", "file with the SASL password")
	f.StringVar(&o.Mechanism, "kafka-sasl", defaultSASLMechanism, "SASL mechanism: plain, scram-sha-256 or scram-sha-512")
}

func (o *kafkaFlags) isEnabled() bool { return len(o.Brokers) > 0 }

// validate checks the Kafka flags and reads the files that they name. It does not connect to a
// broker.
func (o *kafkaFlags) validate() error {
	if !o.isEnabled() {
		texts := o.CAFile + o.CertFile + o.KeyFile + o.User + o.PasswordFile
		changedDefault := o.Topic != kafka.DefaultTopic || o.Mechanism != defaultSASLMechanism
		if o.TLS || texts != "" || changedDefault {
			return &client.UsageError{Text: "the --kafka-* flags need --kafka, such as --kafka 127.0.0.1:9092"}
		}
		return nil
	}
	if err := o.Check(); err != nil {
		return &client.UsageError{Text: "--kafka: " + err.Error()}
	}
	return nil
}

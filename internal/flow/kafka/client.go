// Package kafka reads the Kafka topic to which akvorado's inlet writes the datagrams of exporters.
// A Reader follows the end of the topic for `tidegate flows --kafka`. Config.Past and
// Config.ReadSpan read earlier messages for `tidegate flows replay`. The package joins no consumer
// group and commits no offsets, so akvorado's outlets are not affected.
//
// By default the inlet assigns each datagram to a random partition. Every reader therefore needs
// all partitions, and cannot rely on the order of the datagrams.
package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
)

// DefaultTopic is akvorado's default topic name, including the schema version that akvorado
// appends.
const DefaultTopic = "flows-v5"

const (
	// requestTimeout is the timeout of a request to a broker.
	requestTimeout = 5 * time.Second
	// retryPause is the delay before the client retries. It is short because every second without
	// flows delays detection.
	retryPause = 200 * time.Millisecond
	// maxFetchBytes limits the compressed size of one fetch response from a broker.
	maxFetchBytes = 4 << 20
)

// Config specifies the brokers, the topic and the credentials. The password and the client
// certificate are read again for each connection, so they can be renewed without a restart.
type Config struct {
	Brokers []string // host:port
	Topic   string

	// TLS enables TLS. Setting CAFile, CertFile or KeyFile also enables it.
	TLS               bool
	CAFile            string // empty to use the system's CAs
	CertFile, KeyFile string

	User, PasswordFile string // both empty to disable SASL
	Mechanism          string // plain, scram-sha-256 or scram-sha-512
	// AllowPlaintext lets the mechanism plain send the password beyond loopback without TLS.
	AllowPlaintext bool
}

func (c *Config) usesTLS() bool {
	return c.TLS || c.CAFile != "" || c.CertFile != "" || c.KeyFile != ""
}

// NeedsLoopback reports whether the password would be sent in clear, so that only brokers on
// loopback can be used. SCRAM never sends the password itself.
func (c *Config) NeedsLoopback() bool {
	return c.User != "" && strings.EqualFold(c.Mechanism, "plain") && !c.usesTLS() && !c.AllowPlaintext
}

// checkLoopback returns an error unless the address of a broker, host:port, is on loopback.
func checkLoopback(broker string) error {
	host, _, _ := net.SplitHostPort(broker) // An invalid address has no host, and is refused.
	return plaintext.CheckHost(host, "add --kafka-tls or use SCRAM, or add --allow-plaintext if you trust the path")
}

// loopbackOnly restricts a SASL mechanism to brokers on loopback. Checking Config.Brokers is not
// enough, because brokers advertise further addresses.
type loopbackOnly struct{ sasl.Mechanism }

// Authenticate implements sasl.Mechanism.
func (m loopbackOnly) Authenticate(ctx context.Context, broker string) (sasl.Session, []byte, error) {
	if err := checkLoopback(broker); err != nil {
		return nil, nil, err
	}
	return m.Mechanism.Authenticate(ctx, broker)
}

// Check validates the configuration and the files that it names, without connecting to a broker.
func (c *Config) Check() error {
	_, err := c.clientOptions()
	return err
}

func (c *Config) clientOptions() ([]kgo.Opt, error) {
	for _, broker := range c.Brokers {
		host, port, _ := net.SplitHostPort(broker)
		_, err := strconv.ParseUint(port, 10, 16)
		if err != nil || host == "" || strings.ContainsAny(host, "@/") {
			// The error does not quote the value, because it may contain a password.
			return nil, errors.New("a broker address is not in the form host:port, such as 127.0.0.1:9092")
		}
		if err := checkLoopback(broker); err != nil && c.NeedsLoopback() {
			return nil, err
		}
	}
	if c.Topic == "" {
		return nil, errors.New("the topic is empty; akvorado's default is " + DefaultTopic)
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(c.Brokers...), kgo.ClientID("tidegate"), kgo.DisableClientMetrics(), kgo.FetchMaxBytes(maxFetchBytes),
		kgo.DialTimeout(requestTimeout / 2), kgo.RequestRetries(1), kgo.MetadataMinAge(retryPause),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryPause }),
	}
	if c.usesTLS() {
		config, err := c.tlsConfig()
		if err != nil {
			return nil, err
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	if c.User != "" || c.PasswordFile != "" {
		mechanism, err := c.saslMechanism()
		if err != nil {
			return nil, err
		}
		if c.NeedsLoopback() {
			mechanism = loopbackOnly{mechanism}
		}
		options = append(options, kgo.SASL(mechanism))
	}
	return options, nil
}

func (c *Config) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile != "" {
		pem, err := readSmallFile(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("cannot read the CA: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(strict.DecodeUnicode(pem)) {
			return nil, fmt.Errorf("%q contains no PEM certificate", c.CAFile)
		}
	}
	if c.CertFile == "" && c.KeyFile == "" {
		return config, nil
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := strict.LoadKeyPair(c.CertFile, c.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("cannot read the client certificate and its key: %w", err)
		}
		return &pair, nil
	}
	_, err := config.GetClientCertificate(nil)
	return config, err
}

func (c *Config) saslMechanism() (sasl.Mechanism, error) {
	if c.User == "" || c.PasswordFile == "" {
		return nil, errors.New("SASL needs both a user and a password file")
	}
	if _, err := c.readPassword(); err != nil {
		return nil, err
	}
	forScram := func(context.Context) (scram.Auth, error) {
		password, err := c.readPassword()
		return scram.Auth{User: c.User, Pass: password}, err
	}
	switch strings.ToLower(c.Mechanism) {
	case "plain":
		return plain.Plain(func(context.Context) (plain.Auth, error) {
			password, err := c.readPassword()
			return plain.Auth{User: c.User, Pass: password}, err
		}), nil
	case "scram-sha-256", "scram-sha256": // The second form is akvorado's spelling.
		return scram.Sha256(forScram), nil
	case "scram-sha-512", "scram-sha512":
		return scram.Sha512(forScram), nil
	default:
		return nil, fmt.Errorf("the SASL mechanism %q is not plain, scram-sha-256 or scram-sha-512", c.Mechanism)
	}
}

func (c *Config) readPassword() (string, error) {
	data, err := readSmallFile(c.PasswordFile)
	if err != nil {
		return "", fmt.Errorf("cannot read the password: %w", err)
	}
	password := strict.ParseSecret(data)
	if password == "" {
		return "", fmt.Errorf("the password file %q is empty", c.PasswordFile)
	}
	return password, nil
}

// readSmallFile reads a file of up to 4 MiB, which is enough for a system's CA bundle. It returns
// an error for a larger file.
func readSmallFile(name string) ([]byte, error) {
	const limit = 4 << 20
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if len(data) > limit {
		return nil, fmt.Errorf("%q is larger than 4 MiB", name)
	}
	return data, err
}

func (c *Config) newClient(more ...kgo.Opt) (*kgo.Client, error) {
	options, err := c.clientOptions()
	if err != nil {
		return nil, err
	}
	return kgo.NewClient(append(options, more...)...)
}

// describeTopic returns the topic's metadata, including its partitions. It never creates the topic.
func (c *Config) describeTopic(ctx context.Context, client *kgo.Client) (*kmsg.MetadataResponseTopic, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &c.Topic}}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, c.explainError(err)
	}
	if len(response.Topics) != 1 {
		return nil, c.explainError(kerr.UnknownTopicOrPartition)
	}
	if err := kerr.ErrorForCode(response.Topics[0].ErrorCode); err != nil {
		return nil, c.explainError(err)
	}
	return &response.Topics[0], nil
}

// These errors classify the faults that are reported to an operator.
var (
	errNoTopic        = errors.New("the topic does not exist")
	errLogin          = errors.New("the broker rejected the login")
	errUnreachable    = errors.New("cannot reach a broker")
	errForeignMessage = errors.New("a message is not from akvorado's inlet")
	errStaleMessages  = errors.New("messages are too old for detection")
)

// explainError converts an error of the Kafka client into one that tells an operator the likely
// cause.
func (c *Config) explainError(err error) error {
	var fromBroker *kerr.Error
	var hangUp *kgo.ErrFirstReadEOF
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, kerr.UnknownTopicID):
		return fmt.Errorf("%w: %q (akvorado appends its schema version, as in %s)", errNoTopic, c.Topic, DefaultTopic)
	case errors.Is(err, kerr.SaslAuthenticationFailed), errors.Is(err, kerr.UnsupportedSaslMechanism):
		return fmt.Errorf("%w of %q (check the password and the mechanism): %w", errLogin, c.User, err)
	case errors.As(err, &fromBroker):
		return fmt.Errorf("cannot read topic %q: %w", c.Topic, err)
	case errors.As(err, &hangUp), errors.Is(err, io.EOF):
		return fmt.Errorf("%w, or is stopping (check TLS, the user and the password): %w", errLogin, err)
	default:
		return fmt.Errorf("%w: %w", errUnreachable, err)
	}
}

func foreignMessageError(r *kgo.Record, err error) error {
	return fmt.Errorf("%w (partition %d, offset %d): %w", errForeignMessage, r.Partition, r.Offset, err)
}

package kafka

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

const partitions = 6

var router = netip.MustParseAddr("192.0.2.1")

func appendVarintField(b []byte, field protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), value)
}

func appendBytesField(b []byte, field protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), value)
}

// rawFlowMessage returns a RawFlow message as akvorado's inlet writes it.
func rawFlowMessage(at time.Time, payload string) []byte {
	source := router.As16()
	return appendVarintField(appendBytesField(appendBytesField(appendVarintField(nil, 1, uint64(at.Unix())), 2, []byte(payload)), 3, source[:]), 5, 2)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeTempFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

// testCluster is a Kafka cluster with a dedicated topic. By default it is kfake with TLS and SCRAM.
//
// If TIDEGATE_KAFKA is set, the tests use the real cluster at these addresses. It needs two
// brokers, TIDEGATE_KAFKA_USER and TIDEGATE_KAFKA_PASSWORD_FILE (SCRAM-SHA-512), and a shell
// command in TIDEGATE_KAFKA_RESTART that restarts the brokers. TIDEGATE_KAFKA_CA enables TLS.
type testCluster struct {
	*testing.T
	cfg     Config
	admin   *kgo.Client
	fake    *kfake.Cluster // nil for a real cluster
	options []kfake.Opt
}

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	b := &testCluster{T: t, cfg: Config{Topic: fmt.Sprint("tidegate-test-", time.Now().UnixNano()), Mechanism: "scram-sha-512"}}
	if addresses := os.Getenv("TIDEGATE_KAFKA"); addresses != "" {
		b.cfg.Brokers = strings.Split(addresses, ",")
		b.cfg.User = os.Getenv("TIDEGATE_KAFKA_USER")
		b.cfg.PasswordFile = os.Getenv("TIDEGATE_KAFKA_PASSWORD_FILE")
		b.cfg.CAFile = os.Getenv("TIDEGATE_KAFKA_CA")
	} else {
		b.startFake()
	}
	var err error
	b.admin, err = b.cfg.newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.RequestRetries(20),
		kgo.DisableIdempotentWrite())
	check(t, err)
	t.Cleanup(b.admin.Close)
	b.createTopic()
	t.Cleanup(b.deleteTopic)
	return b
}

func (b *testCluster) startFake() {
	server := httptest.NewTLSServer(nil) // used only for its certificate
	server.Close()
	b.cfg.CAFile = writeTempFile(b.T, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	b.cfg.User = "tidegate"
	b.cfg.PasswordFile = writeTempFile(b.T, "right\n")
	b.options = []kfake.Opt{
		kfake.DataDir(b.TempDir()), kfake.TLS(&tls.Config{Certificates: server.TLS.Certificates}),
		kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", "tidegate", "right"),
	}
	b.fake = kfake.MustCluster(append(b.options, kfake.NumBrokers(3))...)
	b.Cleanup(func() { b.fake.Close() })
	b.cfg.Brokers = b.fake.ListenAddrs()
}

// restart restarts the brokers. During the restart it calls noticed, which must return once the
// reader has detected the outage.
func (b *testCluster) restart(noticed func()) {
	if b.fake == nil {
		command := exec.CommandContext(b.Context(), "sh", "-c", cmp.Or(os.Getenv("TIDEGATE_KAFKA_RESTART"), "false"))
		check(b.T, command.Start())
		noticed()
		check(b.T, command.Wait())
		return
	}
	var ports []int
	for _, address := range b.cfg.Brokers {
		ports = append(ports, int(netip.MustParseAddrPort(address).Port()))
	}
	b.fake.Close()
	noticed()
	b.fake = kfake.MustCluster(append(b.options, kfake.Ports(ports...))...)
}

func (b *testCluster) createTopic() {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: b.cfg.Topic, NumPartitions: partitions, ReplicationFactor: 1}}
	response, err := request.RequestWith(b.Context(), b.admin)
	check(b.T, err)
	check(b.T, kerr.ErrorForCode(response.Topics[0].ErrorCode))
	b.admin.PurgeTopicsFromClient(b.cfg.Topic)
}

func (b *testCluster) deleteTopic() {
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.TopicNames = []string{b.cfg.Topic}
	request.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &b.cfg.Topic}}
	_, err := request.RequestWith(context.WithoutCancel(b.Context()), b.admin)
	check(b.T, err)
}

// moveLeader makes another broker the leader of partition 0.
func (b *testCluster) moveLeader() {
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(b.Context(), b.admin)
	check(b.T, err)
	topic, err := b.cfg.describeTopic(b.Context(), b.admin)
	check(b.T, err)
	to := metadata.Brokers[0].NodeID
	for _, p := range topic.Partitions {
		if p.Partition == 0 && p.Leader == to {
			to = metadata.Brokers[1].NodeID
		}
	}
	if b.fake != nil {
		check(b.T, b.fake.MoveTopicPartition(b.cfg.Topic, 0, to))
		return
	}
	request := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	request.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic: b.cfg.Topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{to}}},
	}}
	_, err = request.RequestWith(b.Context(), b.admin)
	check(b.T, err)
}

// produce writes a value to every partition.
func (b *testCluster) produce(at time.Time, value []byte) {
	var records []*kgo.Record
	for p := range int32(partitions) {
		records = append(records, &kgo.Record{Topic: b.cfg.Topic, Partition: p, Value: value, Timestamp: at})
	}
	check(b.T, b.admin.ProduceSync(b.Context(), records...).FirstErr())
}

// testReader is a running Reader that records its log and the datagrams that it delivers.
type testReader struct {
	*Reader
	t *testing.T

	mu           sync.Mutex
	output       bytes.Buffer
	fresh, stale map[string]int // counts by payload
}

func startReader(t *testing.T, cfg Config) *testReader {
	l := &testReader{t: t, fresh: map[string]int{}, stale: map[string]int{}}
	l.Reader = NewReader(cfg, slog.New(slog.NewTextHandler(l, nil)))
	l.probeInterval = 100 * time.Millisecond
	l.health.hold = 300 * time.Millisecond
	var running sync.WaitGroup
	running.Go(func() { l.Run(t.Context(), l.sink) })
	t.Cleanup(running.Wait)
	return l
}

func (l *testReader) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.output.Write(p)
}

func (l *testReader) sink(batch []decode.Input, _ bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, in := range batch {
		if in.Stale {
			l.stale[string(in.Data)]++
		} else {
			l.fresh[string(in.Data)]++
		}
	}
}

func (l *testReader) counts(payload string) (fresh, stale int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fresh[payload], l.stale[payload]
}

func (l *testReader) logged() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.output.String()
}

func (l *testReader) waitFor(what string, done func() bool) {
	l.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(time.Minute); !done(); <-tick.C {
		if time.Now().After(deadline) {
			l.t.Fatalf("timed out waiting for %q; status: %+v, log:\n%s", what, l.Status(), l.logged())
		}
	}
}

func (l *testReader) waitForProblem(problem error) {
	l.t.Helper()
	l.waitFor(problem.Error(), func() bool { return errors.Is(l.Status().Problem, problem) })
	l.t.Log(l.Status().Problem)
}

// waitUntilReading produces messages until one has arrived fresh from every partition, and then
// waits until the reader's status has no problem.
func (l *testReader) waitUntilReading(b *testCluster) {
	l.t.Helper()
	var sent []string
	l.waitFor("every partition is read", func() bool {
		for _, payload := range sent {
			if n, _ := l.counts(payload); n == partitions {
				return true
			}
		}
		payload := time.Now().String()
		sent = append(sent, payload)
		b.produce(time.Now(), rawFlowMessage(time.Now(), payload))
		return false
	})
	l.waitFor("no problem", func() bool { return l.Status().Problem == nil })
}

// checkDelivery writes payload once to every partition, and waits until all copies have arrived.
// Stale copies count, because they may age on a slow machine.
func (l *testReader) checkDelivery(b *testCluster, payload string) {
	l.t.Helper()
	b.produce(time.Now(), rawFlowMessage(time.Now(), payload))
	l.waitFor(payload+" arrives once from each partition", func() bool {
		fresh, stale := l.counts(payload)
		return fresh+stale == partitions
	})
}

// TestReaderRecoversFromFaults checks that a Reader reports, and then recovers from, a broker
// restart, a new partition leader, a deleted topic, and foreign or stale messages. It must not
// deliver messages from before its start as fresh.
func TestReaderRecoversFromFaults(t *testing.T) {
	for name, fault := range map[string]func(*testCluster, *testReader){
		"broker restart": func(b *testCluster, l *testReader) {
			b.restart(func() { l.waitForProblem(errUnreachable) })
			l.checkDelivery(b, "after the restart")
		},
		"moved leader": func(b *testCluster, l *testReader) {
			b.moveLeader()
			l.checkDelivery(b, "after the move")
			l.waitFor("the move is logged", func() bool { return strings.Contains(l.logged(), "partition=0") })
		},
		"deleted topic": func(b *testCluster, l *testReader) {
			b.deleteTopic()
			l.waitForProblem(errNoTopic)
			b.createTopic()
		},
		"foreign message": func(b *testCluster, l *testReader) {
			l.waitFor("foreign messages alone are a problem", func() bool {
				b.produce(time.Now(), []byte(`{"SrcAddr": "192.0.2.9"}`))
				return errors.Is(l.Status().Problem, errForeignMessage)
			})
			l.checkDelivery(b, "after the foreign ones")
		},
		"old messages": func(b *testCluster, l *testReader) {
			b.produce(time.Now(), rawFlowMessage(time.Now().Add(-time.Hour), "old"))
			b.produce(time.Now(), rawFlowMessage(time.Now().Add(time.Hour), "old"))
			l.waitFor("all are stale", func() bool {
				_, stale := l.counts("old")
				return stale == 2*partitions
			})
			if s := l.Status(); s.Old < 2*partitions || s.Lag < time.Hour || !strings.Contains(l.logged(), errStaleMessages.Error()) {
				b.Errorf("got status %+v, want Old >= %d, Lag >= 1h and %q in the log:\n%s", s, 2*partitions, errStaleMessages, l.logged())
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			if os.Getenv("TIDEGATE_KAFKA") == "" {
				t.Parallel()
			}
			b := newTestCluster(t)
			b.produce(time.Now(), rawFlowMessage(time.Now(), "before the start"))
			l := startReader(t, b.cfg)
			l.waitUntilReading(b)
			fault(b, l)
			l.waitUntilReading(b)
			if fresh, _ := l.counts("before the start"); fresh > 0 {
				t.Errorf("got %d fresh messages from before the reader started, want 0", fresh)
			}
		})
	}
}

// TestReaderRereadsPasswordFileAfterLoginFails checks that a Reader with a wrong password starts
// reading once the password file is corrected, and does not log the wrong password.
func TestReaderRereadsPasswordFileAfterLoginFails(t *testing.T) {
	b := newTestCluster(t)
	cfg := b.cfg
	cfg.PasswordFile = writeTempFile(t, "hunter2")
	l := startReader(t, cfg)
	l.waitForProblem(errLogin)
	right, err := os.ReadFile(b.cfg.PasswordFile)
	check(t, err)
	check(t, os.WriteFile(cfg.PasswordFile, right, 0o600))
	l.waitUntilReading(b)
	if strings.Contains(l.logged(), "hunter2") {
		t.Error("the log contains the wrong password, want no password in it")
	}
}

// TestReadSpanReadsMessagesSinceGivenTime checks that SpansSince returns a span for each partition
// from the given time to its current end, and that ReadSpan reads exactly these messages and
// reports foreign ones.
func TestReadSpanReadsMessagesSinceGivenTime(t *testing.T) {
	b := newTestCluster(t)
	now := time.Now().Truncate(time.Second)
	// Each partition gets messages that are 30, 20 and 10 minutes old, with their age as the
	// payload. The span begins 25 minutes ago, so it omits the first.
	for _, minutes := range []time.Duration{30, 20, 10} {
		at := now.Add(-minutes * time.Minute)
		b.produce(at, rawFlowMessage(at, fmt.Sprint(int(minutes))))
	}
	b.produce(now, []byte("foreign"))
	spans, err := b.cfg.SpansSince(t.Context(), now.Add(-25*time.Minute))
	if err != nil || len(spans) != partitions {
		t.Fatalf("SpansSince() = %v, %v; want %d spans", spans, err, partitions)
	}
	b.produce(now, rawFlowMessage(now, "after the end"))
	var got []string
	err = b.cfg.ReadSpan(t.Context(), spans[1], func(in decode.Input, _ float64) bool {
		got = append(got, fmt.Sprintf("%s %s", in.Data, now.Sub(in.At)))
		return true
	})
	if text := strings.Join(got, ", "); text != "20 20m0s, 10 10m0s" || !errors.Is(err, errForeignMessage) {
		t.Errorf(`ReadSpan read %q with error %v, want "20 20m0s, 10 10m0s" and %v`, text, err, errForeignMessage)
	}
	if spans, err := b.cfg.SpansSince(t.Context(), now.Add(time.Hour)); err != nil || len(spans) > 0 {
		t.Errorf("Past for a future time = %v, %v; want no spans", spans, err)
	}
}

// TestDeliverDistinguishesBacklogFromClockSkew checks that an old message counts as a backlog only
// if its partition has more messages to fetch. Otherwise its age may be due to the sender's clock.
func TestDeliverDistinguishesBacklogFromClockSkew(t *testing.T) {
	now := time.Unix(1.8e9, 0)
	// The only message has the offset 0, so an end of 1 means that nothing more is left to fetch.
	for _, tt := range []struct {
		age           time.Duration
		end           int64
		behind, skips bool
	}{
		{time.Second, 900, false, false},
		{5 * time.Second, 900, true, false},
		{time.Hour, 900, true, true},
		{time.Hour, 1, false, false},
	} {
		partition := kgo.FetchPartition{HighWatermark: tt.end, Records: []*kgo.Record{{Value: rawFlowMessage(now.Add(-tt.age), "x")}}}
		fetches := kgo.Fetches{{Topics: []kgo.FetchTopic{{Partitions: []kgo.FetchPartition{partition}}}}}
		var behind bool
		backlog := NewReader(Config{}, slog.New(slog.DiscardHandler)).deliverDatagrams(fetches, now, func(_ []decode.Input, b bool) { behind = b })
		if behind != tt.behind || (backlog > skipLag) != tt.skips {
			t.Errorf("age %v, high watermark %d: behind = %t, backlog = %v; want behind = %t, and backlog above skipLag = %t", tt.age, tt.end, behind, backlog, tt.behind, tt.skips)
		}
	}
}

// TestParseRawFlow checks that parseRawFlow extracts the datagram, sender and time from akvorado's
// message despite an unknown field, and rejects every truncation of the message.
func TestParseRawFlow(t *testing.T) {
	at := time.Unix(1.8e9, 0)
	good := rawFlowMessage(at, "datagram")
	in, err := parseRawFlow(&kgo.Record{Value: appendVarintField(appendVarintField(bytes.Clone(good), 4, 1), 99, 7), Timestamp: at.Add(time.Hour)})
	if err != nil || string(in.Data) != "datagram" || in.From.Addr() != router || !in.At.Equal(at) || !in.SenderIsExporter || !in.Unordered {
		t.Errorf(`parseRawFlow = %+v, %v; want "datagram" from %s at %s, with SenderIsExporter and Unordered`, in, err, router, at)
	}
	for n := range good {
		if _, err := parseRawFlow(&kgo.Record{Value: good[:n]}); err == nil {
			t.Errorf("parseRawFlow of the first %d octets succeeded, want an error", n)
		}
	}
}

// FuzzParse checks that parseRawFlow either fails, or returns a payload from the message together
// with a valid sender and time.
func FuzzParse(f *testing.F) {
	f.Add(rawFlowMessage(time.Unix(1.8e9, 0), "datagram"))
	f.Add([]byte(`{"SrcAddr": "192.0.2.9"}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		in, err := parseRawFlow(&kgo.Record{Value: value})
		usable := len(in.Data) > 0 && bytes.Contains(value, in.Data) && in.From.IsValid() && in.At.Unix() > 0
		if err == nil && !usable {
			t.Errorf("parseRawFlow = %+v without an error, want a payload from the message, a valid sender and a time", in)
		}
	})
}

// TestDeliverMarksLateDatagrams checks that a datagram is marked as late after a lag of two
// seconds, but not after the short lag that normal batching causes.
func TestDeliverMarksLateDatagrams(t *testing.T) {
	at := time.Unix(1e9, 0)
	partition := kgo.FetchPartition{Records: []*kgo.Record{{Value: rawFlowMessage(at, "datagram")}}}
	fetches := kgo.Fetches{{Topics: []kgo.FetchTopic{{Partitions: []kgo.FetchPartition{partition}}}}}
	for lag, want := range map[time.Duration]bool{3 * fetchWait: false, behindLag: true} {
		var got []decode.Input
		NewReader(Config{}, slog.New(slog.DiscardHandler)).deliverDatagrams(fetches, at.Add(lag), func(batch []decode.Input, _ bool) { got = batch })
		if len(got) != 1 || got[0].Late != want {
			t.Errorf("lag %s: got %+v, want one datagram with Late = %t", lag, got, want)
		}
	}
}

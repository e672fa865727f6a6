// Package client lets detection systems written in Go report attacks to a tidegate cluster over
// gRPC. It authenticates with a client certificate or a token, fails over between nodes, and
// resends signals that have not been evaluated. Its API uses the public messages of
// proto/tidegate/v1, so other modules can import it. The command line has a separate client,
// internal/cli/client, which also handles exit codes.
//
// A detector keeps one Client, and one Attack for each attack that it sees:
//
//	c, err := client.New(client.Config{Servers: []string{"n1:7400", "n2:7400"}, TLSDir: "/etc/flowmon/tidegate"})
//	attack := c.Attack("a-17", 0)
//	verdict, err := attack.Start(ctx, &pb.Signal{Targets: []string{"203.0.113.10"}, Vector: "dns_amplification"})
//	…
//	verdict, err = attack.End(ctx)
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Config specifies how to connect to a cluster.
type Config struct {
	// Servers lists the API addresses of the nodes as host:port. Any node accepts signals. The
	// servers are tried in order, starting with the one that last responded.
	Servers []string
	// TLSDir is a directory with ca.pem and either a token file or cert.pem and key.pem, as written
	// by `tidegate pki issue detector/NAME`. NAME becomes the source of the signals.
	TLSDir string
	// TLS, if not nil, is used instead of TLSDir. It is meant for programs that store their keys
	// elsewhere.
	TLS *tls.Config
	// NoProxy makes the client connect directly, even if HTTPS_PROXY is set.
	NoProxy bool
}

// minRetryDelay is the shortest delay before a retry, and is used when no server responds. maxWait
// caps the delay that a RETRY verdict can request. It is also the per-server timeout of calls that
// may be slow, such as listing targets.
const (
	minRetryDelay    = 100 * time.Millisecond
	maxWait          = 5 * time.Second
	maxResponseBytes = 64 << 20 // largest accepted response
)

// initialTimeout is how long the client waits for a server before it tries the next one. Report
// doubles it after each round of attempts. The timeout is needed because a hung server keeps its
// connections open and would otherwise block its callers.
var initialTimeout = time.Second //nolint:gochecknoglobals // Only tests write to it, before they begin.

// Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	conns     []*grpc.ClientConn
	servers   []string
	preferred atomic.Int32 // index in conns of the server to try first
}

// New returns a Client for the given servers. It does not connect until the first call.
func New(cfg Config) (*Client, error) {
	if len(cfg.Servers) == 0 {
		return nil, errors.New("cannot create a client: no server is configured")
	}
	tlsConfig := cfg.TLS
	bearer := auth.Bearer("")
	if tlsConfig == nil {
		var err error
		if tlsConfig, bearer, _, err = auth.ClientFrom(cfg.TLSDir); err != nil {
			return nil, err
		}
	}
	var options []grpc.DialOption
	if bearer != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearer))
	}
	if cfg.NoProxy {
		options = append(options, grpc.WithNoProxy())
	}
	// Cloning ensures that later changes to cfg.TLS have no effect.
	creds := auth.Renewing(tlsConfig.Clone().Clone)
	c := &Client{servers: cfg.Servers}
	for _, s := range cfg.Servers {
		conn, err := grpc.NewClient("passthrough:///"+s, append(options,
			grpc.WithTransportCredentials(creds),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 5 * time.Second}),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: minRetryDelay, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second},
				MinConnectTimeout: 3 * time.Second,
			}))...)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("cannot use server %q: %w", s, err), c.Close())
		}
		c.conns = append(c.conns, conn)
	}
	return c, nil
}

// Close closes the connections to all servers.
func (c *Client) Close() error {
	var errs []error
	for _, conn := range c.conns {
		errs = append(errs, conn.Close())
	}
	return errors.Join(errs...)
}

// Report submits signals for evaluation and returns one verdict per signal, in the same order. It
// retries while no server responds or a verdict is RETRY. Resending is safe because sequence
// numbers identify duplicates. If ctx ends first, the error wraps ctx.Err(), and the result holds
// the latest verdicts, if any were received.
//
// A rejected signal yields a verdict, not an error. An error means that ctx ended or that the call
// itself failed, for example because of the certificate's role or too many signals.
func (c *Client) Report(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error) {
	if len(signals) == 0 {
		return nil, nil
	}
	out := make([]*pb.Verdict, len(signals))
	// These are the indexes of the signals without a final verdict.
	pending := make([]int, len(signals))
	for i := range pending {
		pending[i] = i
	}
	var last error
	for timeout := initialTimeout; ; timeout *= 2 {
		req := &pb.ReportRequest{}
		for _, i := range pending {
			req.Signals = append(req.Signals, signals[i])
		}
		resp, err := c.reportBatch(ctx, timeout, req)
		wait := minRetryDelay
		switch {
		case err == nil && len(resp.GetVerdicts()) != len(pending):
			return nil, fmt.Errorf("the server returned %d verdicts for %d signals", len(resp.GetVerdicts()), len(pending))
		case err == nil:
			var again []int
			again, wait = storeVerdicts(resp.GetVerdicts(), pending, out)
			if len(again) == 0 {
				return out, nil
			}
			pending = again
			last = errors.New("some signals still need to be retried")
		case status.Code(err) != codes.Unavailable && ctx.Err() == nil:
			return nil, err
		default:
			last = err
		}
		if sleep.For(ctx, wait) != nil {
			if out[pending[0]] == nil {
				out = nil
			}
			return out, fmt.Errorf("%w: %w", ctx.Err(), last)
		}
	}
}

// ReportOnce sends a batch to the first server that responds, and returns its verdicts in the order
// of the signals. Unlike Report it does not act on RETRY verdicts, so they do not delay the other
// verdicts. The caller must resend such a signal after its retry_after. If no server responds, the
// error has the code Unavailable.
func (c *Client) ReportOnce(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error) {
	if len(signals) == 0 {
		return nil, nil
	}
	req := &pb.ReportRequest{Signals: signals}
	resp, err := c.reportBatch(ctx, initialTimeout, req)
	if status.Code(err) == codes.Unavailable && ctx.Err() == nil {
		// Retry with a longer timeout, because all servers may be slow, for example during an
		// election.
		resp, err = c.reportBatch(ctx, maxWait, req)
	}
	if err != nil {
		return nil, err
	}
	if len(resp.GetVerdicts()) != len(signals) {
		return nil, fmt.Errorf("the server returned %d verdicts for %d signals", len(resp.GetVerdicts()), len(signals))
	}
	return resp.GetVerdicts(), nil
}

// storeVerdicts copies each verdict to out at the corresponding position in indexes. It returns the
// positions of the RETRY verdicts, and the delay before resending them.
func storeVerdicts(verdicts []*pb.Verdict, indexes []int, out []*pb.Verdict) (again []int, wait time.Duration) {
	wait = maxWait
	for j, v := range verdicts {
		out[indexes[j]] = v
		if v.GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
			again = append(again, indexes[j])
			wait = min(wait, max(v.GetRetryAfter().AsDuration(), minRetryDelay))
		}
	}
	return again, wait
}

// reportBatch sends req to one server after another until one responds within timeout.
func (c *Client) reportBatch(ctx context.Context, timeout time.Duration, req *pb.ReportRequest) (resp *pb.ReportResponse, err error) {
	err = c.callWithFailover(ctx, timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err = pb.NewSignalServiceClient(conn).Report(ctx, req)
		return err
	})
	return resp, err
}

// callWithFailover runs the function call against one server after another, starting with the one
// that last responded. It stops when a server responds within timeout with a status other than
// Unavailable. If none does, it returns an Unavailable error that lists the failures.
func (c *Client) callWithFailover(ctx context.Context, timeout time.Duration, call func(context.Context, *grpc.ClientConn) error) error {
	var errs []error
	begin := int(c.preferred.Load())
	for n := range c.conns {
		i := (begin + n) % len(c.conns)
		callCtx, cancel := context.WithTimeout(ctx, timeout)
		err := call(callCtx, c.conns[i])
		cancel()
		code := status.Code(err)
		if code != codes.Unavailable && (code != codes.DeadlineExceeded || ctx.Err() != nil) {
			c.preferred.Store(int32(i))
			return err
		}
		errs = append(errs, fmt.Errorf("%s: %s", c.servers[i], status.Convert(err).Message()))
	}
	c.preferred.Store(int32((begin + 1) % len(c.conns)))
	return status.Error(codes.Unavailable, errors.Join(errs...).Error())
}

// Attack reports the signals about one attack and assigns their sequence numbers. It is safe for
// concurrent use. Signals are sent one at a time, so that an end signal cannot overtake an earlier
// signal.
type Attack struct {
	client *Client
	id     string

	// mu guards seq, and is held while a signal is being sent.
	mu  sync.Mutex
	seq uint64
}

// Attack returns a handle for the attack with the given ID. The detector chooses the ID, which may
// have up to 128 bytes and must not be reused for another attack. The argument seq is the sequence
// number of the last signal that was sent about the attack, or 0 for a new attack. After a restart,
// a detector continues from a saved number or from the current time in nanoseconds.
func (c *Client) Attack(id string, seq uint64) *Attack {
	return &Attack{client: c, id: id, seq: seq}
}

// Start reports that the attack has begun. The signal s must have the fields Targets and Vector
// set. Start sends a copy with AttackId, Seq and Kind filled in. See Client.Report for the errors.
// After a failure, Start may be called again.
func (a *Attack) Start(ctx context.Context, s *pb.Signal) (*pb.Verdict, error) {
	return a.sendSignal(ctx, s, pb.SignalKind_SIGNAL_KIND_START)
}

// Update reports the current state of the attack. The signal s must describe the whole attack, not
// only the changes.
func (a *Attack) Update(ctx context.Context, s *pb.Signal) (*pb.Verdict, error) {
	return a.sendSignal(ctx, s, pb.SignalKind_SIGNAL_KIND_UPDATE)
}

// End reports that the attack has ended.
func (a *Attack) End(ctx context.Context) (*pb.Verdict, error) {
	return a.sendSignal(ctx, &pb.Signal{}, pb.SignalKind_SIGNAL_KIND_END)
}

// Seq returns the sequence number of the last signal that was sent.
func (a *Attack) Seq() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.seq
}

func (a *Attack) sendSignal(ctx context.Context, s *pb.Signal, kind pb.SignalKind) (*pb.Verdict, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.seq++
	s = proto.CloneOf(s)
	s.AttackId = a.id
	s.Seq = a.seq
	s.Kind = kind
	verdicts, err := a.client.Report(ctx, s)
	if len(verdicts) == 0 {
		return nil, err
	}
	return verdicts[0], err
}

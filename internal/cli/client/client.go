// Package client connects the command line, the demo and the drills to the gRPC API of a cluster.
//
// New builds a Client from a Config. The Client authenticates with the certificate or token in a
// directory, and tries a list of servers in order. ExitCodeFor and Explain turn the error of a call
// into an exit code and a message. The package defines no commands and prints nothing.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Config holds the settings for connecting to a cluster.
type Config struct {
	Servers []string // host:port, tried in this order
	TLSDir  string   // holds ca.pem, cert.pem and key.pem
	// RetryFor is how long a call is retried while every server returns Unavailable. A leader
	// election takes one or two seconds. If it is zero, each server is tried once.
	RetryFor time.Duration
	// Timeout is how long a call waits for its response to begin, and how long a stream waits for
	// its next message. A response that has begun may take as long as the network needs, because
	// gRPC's keepalive detects dead connections. If Timeout is zero, only the context limits the
	// wait.
	Timeout time.Duration
	// Consistent requests linearizable reads, which the leader serves after it has verified its
	// leadership.
	Consistent bool
	// Notice, if set, receives a message about a server that failed after a long wait. It is called
	// before the next server is tried.
	Notice func(text string)
	// Waiting, if set, is called before a unary request is sent to a server. The function that it
	// returns is called when that server has responded or failed.
	Waiting func(server string) (done func())
	// Dial, if set, replaces the default dialer. It is needed to reach the nodes of a test lab,
	// which run in a separate network.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Client provides the gRPC services of the API, with failover between the configured servers.
type Client struct {
	pb.Clients

	pool *serverPool
}

// New validates cfg and returns a client. The client does not connect until the first call.
func New(cfg Config) (*Client, error) {
	if len(cfg.Servers) == 0 {
		return nil, &UsageError{Text: "no server specified; use --server host:port or set TIDEGATE_SERVER"}
	}
	if cfg.TLSDir == "" {
		return nil, &UsageError{Text: "no certificate specified; use --tls-dir or set TIDEGATE_TLS_DIR " +
			"to a directory with ca.pem, cert.pem and key.pem"}
	}
	for _, s := range cfg.Servers {
		if err := validateServerAddress(s); err != nil {
			return nil, err
		}
	}
	tlsConfig, bearer, err := loadTLS(cfg.TLSDir)
	if err != nil {
		return nil, err
	}
	p := &serverPool{retryFor: cfg.RetryFor, timeout: cfg.Timeout, servers: cfg.Servers, tlsDir: cfg.TLSDir, onSlowServer: cfg.Notice, onAttempt: cfg.Waiting}
	opts := append(api.DialOptions(tlsConfig), grpc.WithStatsHandler(responseHeaderHandler{}))
	if bearer != "" {
		opts = append(opts, grpc.WithPerRPCCredentials(bearer))
	}
	if cfg.Dial != nil {
		opts = append(opts, grpc.WithContextDialer(cfg.Dial))
	}
	if cfg.Consistent {
		opts = append(opts, grpc.WithChainUnaryInterceptor(linearizableUnaryInterceptor), grpc.WithChainStreamInterceptor(linearizableStreamInterceptor))
	}
	for _, s := range cfg.Servers {
		conn, err := grpc.NewClient("passthrough:///"+s, opts...)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("cannot use server %q: %w", s, err), p.close())
		}
		p.conns = append(p.conns, conn)
	}
	return &Client{Clients: pb.NewClients(p), pool: p}, nil
}

func linearizableUnaryInterceptor(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return next(metadata.AppendToOutgoingContext(ctx, auth.Consistency, "linearizable"), method, req, reply, cc, opts...)
}

func linearizableStreamInterceptor(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return next(metadata.AppendToOutgoingContext(ctx, auth.Consistency, "linearizable"), desc, cc, method, opts...)
}

// Close closes the connections to all servers.
func (c *Client) Close() error { return c.pool.close() }

// ClusterStatus returns the status from a server that knows a leader. If no server does, it returns
// the status from the first server that responds.
func (c *Client) ClusterStatus(ctx context.Context) (*pb.StatusResponse, error) {
	first, err := c.Cluster.Status(ctx, &pb.StatusRequest{})
	if err != nil || first.GetLeader() != "" || len(c.pool.conns) == 1 {
		return first, err
	}
	ctx, cancel := context.WithTimeout(ctx, min(leaderSearchTimeout, cmp.Or(c.pool.timeout, leaderSearchTimeout)))
	defer cancel()
	answers := make(chan *pb.StatusResponse, len(c.pool.conns))
	for _, conn := range c.pool.conns {
		go func() {
			// A server that fails counts as one without a leader.
			r, _ := pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{})
			answers <- r
		}()
	}
	for range c.pool.conns {
		if r := <-answers; r.GetLeader() != "" {
			return r, nil
		}
	}
	return first, nil
}

// leaderSearchTimeout is how long ClusterStatus waits for the status of the other servers. It
// allows for the one second that each of these servers waits for unreachable nodes.
const leaderSearchTimeout = 3 * time.Second

// serverPool implements grpc.ClientConnInterface over several servers. It sends a call to the first
// server, and to the next one if that is unavailable. A write is safe to repeat because it carries
// a request ID.
type serverPool struct {
	conns        []*grpc.ClientConn
	servers      []string // addresses, in the order of conns
	tlsDir       string
	retryFor     time.Duration
	timeout      time.Duration
	onSlowServer func(string) // may be nil
	onAttempt    func(string) func()
}

// roundPause is the pause between two rounds of attempts on all servers.
const roundPause = 100 * time.Millisecond

// slowServerThreshold is how long a failed attempt must have taken before the user is notified of
// the server that caused the delay.
const slowServerThreshold = time.Second

// tryServers calls f with each connection in turn until f returns something other than the gRPC
// code Unavailable. If all servers are unavailable, it starts another round, until p.retryFor has
// passed, ctx is about to end, or the failure is permanent.
func (p *serverPool) tryServers(ctx context.Context, f func(*grpc.ClientConn) error) error {
	until := time.Now().Add(p.retryFor)
	for {
		var r roundErrors
		for i, c := range p.conns {
			began := time.Now()
			err := f(c)
			if status.Code(err) != codes.Unavailable {
				return err
			}
			r.add(p.servers[i], err)
			if ctx.Err() != nil {
				// The deadline may have passed while a response that began in time was being
				// received.
				return r.combinedError(p.tlsDir)
			}
			if p.onSlowServer != nil && time.Since(began) >= slowServerThreshold && i+1 < len(p.conns) {
				p.onSlowServer(fmt.Sprintf("server %s did not answer (%s); trying the next one", p.servers[i], describeTransportError(err)))
			}
		}
		if r.isPermanent() || time.Now().After(until) {
			return r.combinedError(p.tlsDir)
		}
		t := time.NewTimer(roundPause)
		select {
		case <-ctx.Done():
			t.Stop()
			return r.combinedError(p.tlsDir)
		case <-t.C:
		}
		if isDeadlineNear(ctx) {
			// Check after the pause, because this process may have been stalled during it.
			return r.combinedError(p.tlsDir)
		}
	}
}

// isDeadlineNear reports whether ctx expires too soon for another round. In that case the errors of
// the last round are more useful than a timeout.
func isDeadlineNear(ctx context.Context) bool {
	d, ok := ctx.Deadline()
	return ok && time.Until(d) < 3*roundPause
}

// Invoke implements grpc.ClientConnInterface.
func (p *serverPool) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	convertStringsToUTF8(args)
	// The response must begin before this deadline.
	callCtx, cancel := context.WithTimeout(ctx, cmp.Or(p.timeout, math.MaxInt64))
	defer cancel()
	untried := len(p.conns) // servers not yet tried in the current round
	return p.tryServers(callCtx, func(c *grpc.ClientConn) error {
		if p.onAttempt != nil {
			defer p.onAttempt(p.servers[len(p.conns)-untried])()
		}
		servers := untried
		if api.GoesInParts(method, args) {
			// A large request takes seconds to process, so the server gets all of the remaining
			// time.
			servers = 1
		}
		attemptCtx, cancel := splitDeadline(callCtx, servers)
		defer cancel()
		untried--
		if untried == 0 {
			untried = len(p.conns)
		}
		err := callWithHeaderDeadline(ctx, attemptCtx, func(ctx context.Context) error { return api.Invoke(ctx, c, method, args, reply, opts...) })
		if status.Code(err) == codes.DeadlineExceeded && ctx.Err() == nil && callCtx.Err() == nil {
			return status.Error(codes.Unavailable, "the server accepts connections but does not answer")
		}
		return err
	})
}

// splitDeadline divides the time that remains in ctx equally among the given number of servers, and
// returns a context that expires after one share. Without this limit a hung server, which keeps its
// connections open, would use up all of the time.
func splitDeadline(ctx context.Context, servers int) (context.Context, context.CancelFunc) {
	until, ok := ctx.Deadline()
	if !ok || servers < 2 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(until)/time.Duration(servers))
}

// NewStream implements grpc.ClientConnInterface. It fails over to other servers while opening the
// stream, but not if the stream breaks later.
func (p *serverPool) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var out grpc.ClientStream
	err := p.tryServers(ctx, func(c *grpc.ClientConn) (err error) {
		out, err = c.NewStream(ctx, desc, method, opts...)
		return err
	})
	if err != nil {
		cancel(nil)
		return nil, err
	}
	return &timeoutStream{ClientStream: out, timeout: p.timeout, cancel: cancel}, nil
}

func (p *serverPool) close() error {
	var errs []error
	for _, c := range p.conns {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

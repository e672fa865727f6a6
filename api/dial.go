package api

import (
	"crypto/tls"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
)

// DialOptions returns the gRPC options for a client of the API: TLS with cfg (see auth.ClientTLS),
// responses of up to 64 MiB, a keepalive interval that the server permits, and fast
// reconnection.
func DialOptions(cfg *tls.Config) []grpc.DialOption { return dialOptions(auth.Renewing(cfg.Clone)) }

func dialOptions(creds credentials.TransportCredentials) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseSize)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second},
			MinConnectTimeout: 3 * time.Second,
		}),
		grpc.WithUserAgent(fmt.Sprintf("tidegate/level%d", controller.LevelMax)),
	}
}

// Dialer maintains one gRPC connection per cluster member, which it creates on first use. It is
// safe for concurrent use.
type Dialer struct {
	config  func() *tls.Config
	cluster string

	// mu guards conns and closed.
	mu     sync.Mutex
	conns  map[controller.Member]*grpc.ClientConn
	closed bool
}

// NewDialer returns a Dialer that calls the function config for each new connection. That function
// must return the client side of auth.MemberTLS, with this member's certificate, as
// (*auth.Keys).Client does.
func NewDialer(config func() *tls.Config, cluster string) *Dialer {
	return &Dialer{config: config, cluster: cluster, conns: make(map[controller.Member]*grpc.ClientConn)}
}

// Dial returns the connection to m at its APIAddress, without waiting until the connection is
// established. The server must present the member certificate for m.ID.
func (d *Dialer) Dial(m controller.Member) (grpc.ClientConnInterface, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, errors.New("cannot dial: the dialer is closed")
	}
	if c, ok := d.conns[m]; ok {
		return c, nil
	}
	creds := auth.Renewing(func() *tls.Config { return auth.ForMember(d.config(), d.cluster, m.ID) })
	// Containers inherit proxy variables that are meant for the Internet.
	c, err := grpc.NewClient("passthrough:///"+m.APIAddress, append(dialOptions(creds), grpc.WithNoProxy())...)
	if err != nil {
		return nil, fmt.Errorf("cannot dial member %q at %q: %w", m.ID, m.APIAddress, err)
	}
	d.conns[m] = c
	return c, nil
}

// Close closes all connections. Later calls to Dial fail.
func (d *Dialer) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	var errs []error
	for _, c := range d.conns {
		errs = append(errs, c.Close())
	}
	d.conns = nil
	return errors.Join(errs...)
}

// Package gnmi reads FlowSpec rule counters from Cisco IOS XR over gNMI. IOSXR implements
// telemetry.Reader; package node creates it for package monitor/counters to poll. It has not been
// tested on hardware.
package gnmi

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	pb "github.com/openconfig/gnmi/proto/gnmi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/tidegate/tidegate/internal/router/telemetry"
)

// maxMessage is the maximum size of a response, in bytes. It is large because a router may send a
// whole table at once.
const maxMessage = 64 << 20

// Config holds the credentials and TLS settings for connecting to a router.
type Config struct {
	User, Password string
	// Trusted lists the trusted CAs, or the router's own certificate. If it is empty, the system's
	// CAs are used.
	Trusted []*x509.Certificate
	// ServerName is the name expected in a certificate issued by a CA. If it is empty, the router's
	// address is expected.
	ServerName string
	Client     []tls.Certificate // client certificates for mutual TLS
	Plaintext  bool              // disables TLS
}

// transportCredentials returns the gRPC credentials that verify the router's certificate. A
// certificate that is itself in Trusted is accepted without a name check, because the one that IOS
// XR generates may lack a subject alternative name.
func (c Config) transportCredentials(at netip.AddrPort) credentials.TransportCredentials {
	if c.Plaintext {
		return insecure.NewCredentials()
	}
	verify := x509.VerifyOptions{DNSName: c.ServerName}
	if c.ServerName == "" {
		verify.DNSName = at.Addr().WithZone("").String()
	}
	if len(c.Trusted) > 0 {
		verify.Roots = x509.NewCertPool()
		for _, cert := range c.Trusted {
			verify.Roots.AddCert(cert)
		}
	}
	return credentials.NewTLS(&tls.Config{
		MinVersion: tls.VersionTLS12, ServerName: c.ServerName, Certificates: c.Client,
		InsecureSkipVerify: true, // VerifyConnection replaces the default verification
		VerifyConnection: func(s tls.ConnectionState) error {
			leaf := s.PeerCertificates[0] // never empty on a client
			if slices.ContainsFunc(c.Trusted, leaf.Equal) {
				return nil
			}
			opts := verify
			opts.Intermediates = x509.NewCertPool()
			for _, cert := range s.PeerCertificates[1:] {
				opts.Intermediates.AddCert(cert)
			}
			_, err := leaf.Verify(opts)
			return err
		},
	})
}

// client is a gNMI client that keeps its connection open between polls.
type client struct {
	cfg  Config
	addr netip.AddrPort
	conn *grpc.ClientConn // nil if not connected
}

// Close closes the connection. It implements telemetry.Reader.
func (c *client) Close() {
	if c.conn != nil {
		_ = c.conn.Close() // no call is in flight
		c.conn = nil
	}
}

// errUnsupportedPath indicates that the router rejected a gNMI path. Other paths may still work.
var errUnsupportedPath = errors.New("the router does not serve the path")

// subscribeOnce subscribes to path in ONCE mode and calls handle for each notification. It returns
// nil only if the router ends the responses with sync_response.
func (c *client) subscribeOnce(ctx context.Context, origin, path string, raw io.Writer, handle func(*pb.Notification) error) error {
	if c.conn == nil {
		conn, err := grpc.NewClient("passthrough:///"+strings.ReplaceAll(c.addr.String(), "%", "%25"), grpc.WithTransportCredentials(c.cfg.transportCredentials(c.addr)),
			grpc.WithNoProxy(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)))
		if err != nil {
			return c.handleRPCError(err)
		}
		c.conn = conn
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.cfg.User != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "username", c.cfg.User, "password", c.cfg.Password)
	}
	stream, err := pb.NewGNMIClient(c.conn).Subscribe(ctx)
	if err != nil {
		return c.handleRPCError(err)
	}
	p := &pb.Path{Origin: origin}
	for name := range strings.SplitSeq(path, "/") {
		p.Elem = append(p.Elem, &pb.PathElem{Name: name})
	}
	if raw != nil {
		fmt.Fprintf(raw, "# subscribe once %s:%s\n", origin, path)
	}
	list := &pb.SubscriptionList{Mode: pb.SubscriptionList_ONCE, Encoding: pb.Encoding_JSON_IETF, Subscription: []*pb.Subscription{{Path: p}}}
	if err := stream.Send(&pb.SubscribeRequest{Request: &pb.SubscribeRequest_Subscribe{Subscribe: list}}); err != nil && !errors.Is(err, io.EOF) {
		return c.handleRPCError(err) // After io.EOF, Recv returns the cause.
	}
	for {
		answer, err := stream.Recv()
		if err != nil {
			err = c.handleRPCError(err)
			if raw != nil {
				fmt.Fprintf(raw, "# error: %q\n", err)
			}
			return err
		}
		if raw != nil {
			fmt.Fprintln(raw, telemetry.Redact(prototext.MarshalOptions{}.Format(answer), c.cfg.Password))
		}
		if answer.GetSyncResponse() {
			return nil
		}
		if err := handle(answer.GetUpdate()); err != nil {
			return err
		}
	}
}

// handleRPCError converts a gRPC error into an error for the operator. It closes a connection that
// may be broken, so that the next poll does not wait for gRPC's backoff.
func (c *client) handleRPCError(err error) error {
	message := fmt.Sprintf("%.300q", telemetry.Redact(status.Convert(err).Message(), c.cfg.Password))
	switch status.Code(err) {
	case codes.NotFound, codes.InvalidArgument, codes.Unimplemented:
		return fmt.Errorf("%w: %s", errUnsupportedPath, message)
	case codes.Unauthenticated, codes.PermissionDenied:
		return fmt.Errorf("%s refuses the gNMI user: check its name, password and task group (%s)", c.addr, message)
	default:
		c.Close()
	}
	switch {
	case errors.Is(err, io.EOF):
		return fmt.Errorf("%s ended its response without sync_response", c.addr)
	case status.Code(err) == codes.DeadlineExceeded:
		return fmt.Errorf("the gNMI poll of %s timed out: check the address, or raise counters.interval if the router is slow", c.addr)
	case strings.Contains(message, "x509:"):
		return fmt.Errorf("cannot verify the certificate of %s: set gnmi.ca to its CA or to the certificate itself (%s)", c.addr, message)
	}
	return fmt.Errorf("cannot poll %s by gNMI: %s", c.addr, message)
}

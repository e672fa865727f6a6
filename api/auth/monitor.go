package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/tidegate/tidegate/policy/ident"
)

// serialKey is the metadata key under which a forwarded call carries the serial number of the
// original caller's certificate.
const serialKey = "tidegate-certificate-serial"

// ErrRevoked is the error for a certificate that is on the revocation list.
var ErrRevoked = errors.New("the certificate is revoked")

// Certificate holds the identity, serial number and expiry time of a certificate of the cluster.
type Certificate struct {
	Identity ident.Principal `json:"identity"`
	Serial   string          `json:"serial"` // lowercase hexadecimal
	// Expires is the expiry time of the certificate or of its CA, whichever is earlier.
	Expires time.Time `json:"expires"`
}

// Describe returns a description of the leaf certificate of the verified chains. It returns the
// zero value if there is no chain or if the certificate has no identity.
func Describe(chains [][]*x509.Certificate) Certificate {
	if len(chains) == 0 || len(chains[0]) == 0 {
		return Certificate{}
	}
	id, _, err := certificateIdentity(chains[0][0])
	if err != nil {
		return Certificate{}
	}
	return Certificate{Identity: id.Principal(), Serial: chains[0][0].SerialNumber.Text(16), Expires: chainsExpiry(chains)}
}

// PeerCertificate describes the client certificate of the connection on which the call in ctx
// arrived. It returns the zero value if there is none.
func PeerCertificate(ctx context.Context) Certificate {
	if p, ok := peer.FromContext(ctx); ok {
		switch info := p.AuthInfo.(type) {
		case Connection:
			return Describe(info.State.VerifiedChains)
		case credentials.TLSInfo:
			return Describe(info.State.VerifiedChains)
		}
	}
	return Certificate{}
}

// isRevoked reports whether the connection's certificate is revoked. For a forwarded call it also
// checks the original caller's certificate, because the forwarding node's revocation list may be
// out of date.
func (a *Authenticator) isRevoked(ctx context.Context, c Caller) bool {
	if a.Revoked == nil {
		return false
	}
	serial := metadata.ValueFromIncomingContext(ctx, serialKey)
	if a.Revoked(PeerCertificate(ctx)) {
		return true
	}
	forwarded := c.Via != "" && len(serial) > 0
	return forwarded && a.Revoked(Certificate{Identity: c.Principal(), Serial: serial[0]})
}

// Monitor provides the revocation list, and is notified of the certificates that clients present to
// listeners created by Bound.
type Monitor interface {
	// Revoked reports whether a certificate is on the revocation list.
	Revoked(Certificate) bool
	// Accepted records a new connection. The returned function is called when the connection
	// closes.
	Accepted(Certificate) (closed func())
	// Refused records a handshake in which the client's certificate was rejected. The argument c is
	// the zero value unless a trusted CA issued that certificate.
	Refused(c Certificate, from string, why error)
}

// SetMonitor sets the Monitor that subsequent handshakes use.
func (k *Keys) SetMonitor(m Monitor) { k.monitor.Store(&m) }

// Serial returns the serial number of the certificate in use, in hexadecimal.
func (k *Keys) Serial() string { return k.current.Load().cert.Leaf.SerialNumber.Text(16) }

func (k *Keys) checkRevoked(chains [][]*x509.Certificate) error {
	if m := k.monitor.Load(); m != nil && (*m).Revoked(Describe(chains)) {
		return ErrRevoked
	}
	return nil
}

// HandshakeFailed notifies the Monitor if err means that the client certificate on conn was
// rejected. It ignores connections that did not come from a listener created by Bound. Servers must
// call it because crypto/tls has no callback for failed handshakes.
func HandshakeFailed(conn net.Conn, err error) {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	c, bound := conn.(*acceptedConn)
	refusal, refused := errors.AsType[*tls.CertificateVerificationError](err)
	if !bound || !refused || len(refusal.UnverifiedCertificates) == 0 {
		return
	}
	k := c.keys.Swap(nil) // The swap ensures that each connection is reported only once.
	if k == nil || k.monitor.Load() == nil {
		return
	}
	(*k.monitor.Load()).Refused(k.describeIfTrusted(refusal.UnverifiedCertificates), c.RemoteAddr().String(), refusal.Err)
}

// describeIfTrusted describes the presented certificate if a trusted CA issued it, even if it is
// expired or not yet valid. Otherwise it returns the zero value, because an untrusted certificate
// could claim any identity.
func (k *Keys) describeIfTrusted(presented []*x509.Certificate) Certificate {
	opts := x509.VerifyOptions{Roots: k.current.Load().all, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	for _, c := range presented[1:] {
		opts.Intermediates.AddCert(c)
	}
	leaf := presented[0]
	for _, opts.CurrentTime = range []time.Time{leaf.NotAfter, leaf.NotBefore} {
		if chains, err := leaf.Verify(opts); err == nil {
			return Describe(chains)
		}
	}
	return Certificate{}
}

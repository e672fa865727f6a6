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

// serialKey is the metadata in which a forwarded call names the serial number of the caller's certificate.
const serialKey = "tidegate-certificate-serial"

// ErrRevoked is why a certificate on the revocation list is refused.
var ErrRevoked = errors.New("the certificate is revoked")

// Certificate describes a certificate of the cluster.
type Certificate struct {
	Identity ident.Principal `json:"identity"`
	Serial   string          `json:"serial"`  // lowercase hexadecimal
	Expires  time.Time       `json:"expires"` // of the certificate or its CA, whichever is earlier
}

// Describe returns the certificate at the start of verified chains. It is zero if there is none, or if it has no identity.
func Describe(chains [][]*x509.Certificate) Certificate {
	if len(chains) == 0 || len(chains[0]) == 0 {
		return Certificate{}
	}
	id, _, err := readCertificate(chains[0][0])
	if err != nil {
		return Certificate{}
	}
	return Certificate{Identity: id.Principal(), Serial: chains[0][0].SerialNumber.Text(16), Expires: endOf(chains)}
}

// PeerCertificate returns the certificate of the connection on which a call arrived; zero: there is none.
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

// revoked checks the connection's certificate, and the caller's if the call was forwarded: that node may lag behind.
func (a *Authenticator) revoked(ctx context.Context, c Caller) bool {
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

// Monitor supplies the revocation list, and is told of the certificates that clients present to Bound listeners.
type Monitor interface {
	// Revoked reports whether a certificate is on the revocation list.
	Revoked(Certificate) bool
	// Accepted records a connection, until closed is called.
	Accepted(Certificate) (closed func())
	// Refused records a failed handshake. The certificate is zero unless a trusted CA issued it.
	Refused(c Certificate, from string, why error)
}

// SetMonitor makes later handshakes use m.
func (k *Keys) SetMonitor(m Monitor) { k.monitor.Store(&m) }

// Serial returns the serial number of the certificate in use, in hexadecimal.
func (k *Keys) Serial() string { return k.now.Load().cert.Leaf.SerialNumber.Text(16) }

func (k *Keys) checkRevoked(chains [][]*x509.Certificate) error {
	if m := k.monitor.Load(); m != nil && (*m).Revoked(Describe(chains)) {
		return ErrRevoked
	}
	return nil
}

// HandshakeFailed tells the Monitor of a connection from Bound, if err says that the client's certificate was refused.
// crypto/tls has no callback for that.
func HandshakeFailed(conn net.Conn, err error) {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	c, bound := conn.(*standing)
	refusal, refused := errors.AsType[*tls.CertificateVerificationError](err)
	if !bound || !refused || len(refusal.UnverifiedCertificates) == 0 {
		return
	}
	k := c.keys.Swap(nil) // once for each connection
	if k == nil || k.monitor.Load() == nil {
		return
	}
	(*k.monitor.Load()).Refused(k.issued(refusal.UnverifiedCertificates), c.RemoteAddr().String(), refusal.Err)
}

// issued describes a certificate that a trusted CA issued, even outside its validity period. Any other could claim any identity.
func (k *Keys) issued(presented []*x509.Certificate) Certificate {
	opts := x509.VerifyOptions{Roots: k.now.Load().all, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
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

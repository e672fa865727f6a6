package mail

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/netip"
	"strings"
)

// TLSMode is how the connection to the mail server is encrypted.
type TLSMode string

// The modes, as the config file names them.
const (
	StartTLS    TLSMode = "starttls"
	ImplicitTLS TLSMode = "implicit"
	NoTLS       TLSMode = "none"
)

// tlsPort is where a server speaks TLS from the first octet on (RFC 8314).
const tlsPort = 465

func (c *Config) tlsMode(host string, port int) TLSMode {
	switch {
	case c.TLS != "":
		return c.TLS
	case port == tlsPort:
		return ImplicitTLS
	case Loopback(host) && c.Roots == nil && c.ServerName == "":
		return NoTLS
	}
	return StartTLS
}

func (c *Config) tlsConfig(host string) (config *tls.Config, err error) {
	config = &tls.Config{ServerName: cmp.Or(c.ServerName, host), MinVersion: tls.VersionTLS12}
	if c.Roots != nil {
		config.RootCAs, err = c.Roots()
	}
	return config, err
}

// tlsAdvice names the setting that helps against an error, after a semicolon; empty if none does.
func tlsAdvice(err error) string {
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "; for a private CA or a self-signed certificate, set mail.ca"
	case errors.As(err, new(x509.HostnameError)):
		return "; set mail.server_name to a subject alternative name of the certificate"
	case strings.Contains(err.Error(), "does not support STARTTLS"): // the library has no error value for it
		return "; to send without encryption, set mail.tls to none"
	}
	return ""
}

// Loopback reports whether a host is this machine.
func Loopback(host string) bool {
	a, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && a.IsLoopback()
}

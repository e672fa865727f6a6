package mail

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/plaintext"
)

// TLSMode specifies how the connection to the mail server is encrypted.
type TLSMode string

// These are the TLS modes, with their names in the config file.
const (
	StartTLS    TLSMode = "starttls"
	ImplicitTLS TLSMode = "implicit"
	NoTLS       TLSMode = "none"
)

// tlsPort is the port for mail submission with implicit TLS (RFC 8314).
const tlsPort = 465

func (c *Config) tlsMode(host string, port int) TLSMode {
	switch {
	case c.TLS != "":
		return c.TLS
	case port == tlsPort:
		return ImplicitTLS
	case plaintext.IsLoopback(host) && c.Roots == nil && c.ServerName == "":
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

// tlsAdvice returns a hint, beginning with a semicolon, that names the setting that fixes a TLS
// error. It returns "" for other errors.
func tlsAdvice(err error) string {
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "; for a private CA or a self-signed certificate, set mail.ca"
	case errors.As(err, new(x509.HostnameError)):
		return "; set mail.server_name to a subject alternative name of the certificate"
	case strings.Contains(err.Error(), "does not support STARTTLS"):
		// The library has no error value for this case.
		return "; to send without encryption, set mail.tls to none"
	}
	return ""
}

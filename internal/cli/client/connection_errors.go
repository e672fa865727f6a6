package client

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
)

// validateServerAddress returns a *UsageError unless text has the form host:port with a valid port.
func validateServerAddress(text string) error {
	host, port, err := net.SplitHostPort(text)
	n, perr := strconv.ParseUint(port, 10, 16)
	switch {
	case err != nil || host == "":
		return &UsageError{Text: fmt.Sprintf("server %q is not host:port; write host:port, e.g. 127.0.0.1:7400 or [::1]:7400", text)}
	case perr != nil || n == 0:
		return &UsageError{Text: fmt.Sprintf("server %q has an invalid port (must be 1 to 65535); write host:port, e.g. %s",
			text, net.JoinHostPort(host, "7400"))}
	default:
		return nil
	}
}

// roundErrors collects the errors of the servers that were unavailable in one round of attempts.
type roundErrors struct {
	servers []string
	errs    []error
}

func (r *roundErrors) add(server string, err error) {
	r.servers, r.errs = append(r.servers, server), append(r.errs, err)
}

// isPermanent reports whether retrying is pointless, because no server was reached and at least one
// certificate was rejected.
func (r *roundErrors) isPermanent() bool {
	refused := false
	for _, err := range r.errs {
		if apierror.ErrorReason(err) != "" {
			return false
		}
		refused = refused || describeCertificateError(err) != ""
	}
	return refused
}

// combinedError returns the error for the whole round. It prefers an error that a server itself
// returned. Otherwise it builds one with a line for each server.
func (r *roundErrors) combinedError(tlsDir string) error {
	var lines []string
	code := codes.Unavailable
	for i, err := range r.errs {
		if apierror.ErrorReason(err) != "" {
			return err
		}
		lines = append(lines, fmt.Sprintf("%s: %s", r.servers[i], describeTransportError(err)))
		if describeCertificateError(err) != "" {
			code = codes.Unauthenticated
		}
	}
	text := "no server answers"
	if len(lines) == 1 {
		text = "the server does not answer"
	}
	if code == codes.Unauthenticated {
		text = fmt.Sprintf("cannot connect with the certificate in %s", tlsDir)
		lines = append(lines, "--tls-dir (TIDEGATE_TLS_DIR) must hold ca.pem, cert.pem and key.pem for this cluster")
	}
	return status.Error(code, text+":\n"+strings.Join(lines, "\n"))
}

// describeTransportError returns a plain explanation of a connection error, or the original message
// if it does not recognise the error.
func describeTransportError(err error) string {
	if text := describeCertificateError(err); text != "" {
		return text
	}
	text := status.Convert(err).Message()
	switch {
	case strings.Contains(text, "connection refused"):
		return "nothing is listening on this port (connection refused)"
	case strings.Contains(text, "i/o timeout"), strings.Contains(text, "deadline exceeded"):
		return "no answer in time"
	case strings.Contains(text, "no such host"):
		return "cannot resolve the host name"
	case strings.Contains(text, "no route to host"), strings.Contains(text, "network is unreachable"):
		return "no route to host"
	case strings.Contains(text, "first record does not look like a TLS handshake"):
		return "the server does not speak TLS; check that this is its api address"
	default:
		return text
	}
}

// describeCertificateError explains whether the server's or the client's certificate was rejected,
// and why. It returns "" if err is not a certificate error.
func describeCertificateError(err error) string {
	text := status.Convert(err).Message()
	switch {
	case strings.Contains(text, "signed by unknown authority"):
		return "the server's certificate is not signed by the CA in ca.pem"
	case strings.Contains(text, "remote error: tls: bad certificate"):
		return "the server did not accept the certificate in cert.pem (bad certificate): it may be revoked; see the node's log"
	case strings.Contains(text, "remote error: tls:"):
		_, why, _ := strings.Cut(text, "remote error: tls: ")
		return "the server did not accept the certificate in cert.pem (" + strings.TrimRight(why, `"`) + ")"
	case strings.Contains(text, "certificate has expired"):
		return "the server's certificate has expired or is not valid yet"
	case strings.Contains(text, "x509: certificate is valid for"), strings.Contains(text, "doesn't contain any IP SANs"),
		strings.Contains(text, "is not valid for any names"):
		return describeHostnameMismatch(text)
	}
	if why, ok := peerRejectionReason(text); ok {
		return "the server's certificate does not belong to a member of this cluster (" + why + ")"
	}
	return ""
}

// describeHostnameMismatch turns the text of a crypto/x509 hostname error into advice. It includes
// the names for which the server's certificate is valid, if the text lists them.
func describeHostnameMismatch(text string) string {
	_, names, _ := strings.Cut(text, "certificate is valid for ")
	if names, called, ok := strings.Cut(names, ", not "); ok {
		called = strings.TrimRight(called, `"`)
		return fmt.Sprintf("the server's certificate is for another name: connect to %s, "+
			"or issue a certificate with --host %s (tidegate pki issue)", names, called)
	}
	return "the server's certificate is for another name: issue one with --host (tidegate pki issue)"
}

package snmp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/gosnmp/gosnmp"
)

const (
	// responseTimeout is how long to wait for an SNMP response. Requests for interface counters are
	// not retried, because the next poll follows a second later.
	responseTimeout = 2 * time.Second
	// rowsPerPacket is the number of rows per walk request. It keeps responses with interface names
	// from being fragmented.
	rowsPerPacket = 25
)

// Config holds the SNMP credentials for polling routers.
type Config struct {
	// Community is the SNMPv2c community. If it is empty, SNMPv3 is used.
	Community string
	// User, Password and Privacy are the SNMPv3 user name, authentication password and privacy
	// password.
	User, Password, Privacy string
	// Hash and Cipher are keys of AuthProtocols and PrivacyProtocols. They default to SHA-256 and AES-128.
	Hash, Cipher string
}

// AuthProtocols returns the authentication protocols of SNMPv3 by name (RFC 3414, RFC 7860).
func AuthProtocols() map[string]gosnmp.SnmpV3AuthProtocol {
	return map[string]gosnmp.SnmpV3AuthProtocol{
		"sha1": gosnmp.SHA, "sha224": gosnmp.SHA224, "sha256": gosnmp.SHA256, "sha384": gosnmp.SHA384, "sha512": gosnmp.SHA512,
	}
}

// PrivacyProtocols returns the privacy protocols of SNMPv3 by name. A key that is longer than the hash is
// extended as in draft-blumenthal-aes-usm or, with the suffix c for Cisco, as in
// draft-reeder-snmpv3-usm-3desede.
func PrivacyProtocols() map[string]gosnmp.SnmpV3PrivProtocol {
	return map[string]gosnmp.SnmpV3PrivProtocol{
		"aes128": gosnmp.AES, "aes192": gosnmp.AES192, "aes256": gosnmp.AES256, "aes192c": gosnmp.AES192C, "aes256c": gosnmp.AES256C,
	}
}

// session is an SNMP session with one router.
type session interface {
	// get returns an object for each OID.
	get(oids []string) ([]gosnmp.SnmpPDU, error)
	// walk returns the objects of a table column. The column's OID ends with a dot.
	walk(column string) ([]gosnmp.SnmpPDU, error)
	close()
}

// udpSession implements session with gosnmp over UDP.
type udpSession struct{ *gosnmp.GoSNMP }

func (c Config) openSession(ctx context.Context, at netip.AddrPort) (session, error) {
	x, err := c.connect(ctx, at)
	if err != nil {
		return nil, err
	}
	return udpSession{x}, nil
}

func (c Config) connect(ctx context.Context, at netip.AddrPort) (*gosnmp.GoSNMP, error) {
	x := &gosnmp.GoSNMP{
		Target: at.Addr().String(), Port: at.Port(), Context: ctx, Timeout: responseTimeout, MaxRepetitions: rowsPerPacket,
		Version: gosnmp.Version2c, Community: c.Community,
	}
	if c.Community == "" {
		hash := cmp.Or(AuthProtocols()[c.Hash], gosnmp.SHA256)
		cipher := cmp.Or(PrivacyProtocols()[c.Cipher], gosnmp.AES)
		x.Version = gosnmp.Version3
		x.SecurityModel = gosnmp.UserSecurityModel
		x.MsgFlags = gosnmp.AuthPriv
		x.SecurityParameters = &gosnmp.UsmSecurityParameters{
			UserName: c.User, AuthenticationProtocol: hash, AuthenticationPassphrase: c.Password, PrivacyProtocol: cipher, PrivacyPassphrase: c.Privacy,
		}
	}
	return x, x.Connect()
}

func (w udpSession) get(oids []string) ([]gosnmp.SnmpPDU, error) {
	answer, err := w.Get(oids)
	switch {
	case err != nil:
		return nil, err
	case answer.Error != gosnmp.NoError || len(answer.Variables) != len(oids):
		return nil, fmt.Errorf("the SNMP response has status %s and %d of %d objects", answer.Error, len(answer.Variables), len(oids))
	}
	return answer.Variables, nil
}

func (w udpSession) walk(column string) ([]gosnmp.SnmpPDU, error) {
	w.Retries = 2
	defer func() { w.Retries = 0 }()
	return w.BulkWalkAll(strings.TrimSuffix(column, "."))
}

func (w udpSession) close() { _ = w.Close() } // No data is waiting to be sent.

// describePollError explains a poll error to the operator, as a phrase that follows the router's
// name. It returns "" if err is nil.
func describePollError(at netip.AddrPort, err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, gosnmp.ErrMaxRetriesExceeded):
		return fmt.Sprintf("does not answer SNMP at %s: check the address, the community or the user with its passwords and cipher, and the router's SNMP client list", at)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Sprintf("has no SNMP agent at %s: enable it there, or write snmp: ADDRESS:PORT in the document", at)
	case errors.Is(err, gosnmp.ErrUnknownUsername), errors.Is(err, gosnmp.ErrWrongDigest), errors.Is(err, gosnmp.ErrDecryption), strings.Contains(err.Error(), "not authentic"):
		return fmt.Sprintf("refuses the SNMP user at %s: check its name, passwords, hash and cipher in the config file and on the router", at)
	}
	return fmt.Sprintf("cannot be polled by SNMP at %s: %v", at, err)
}

package node

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
)

// parsers returns the parsers that the parse tags of c and its sections name. Relative paths start
// at dir.
func (c *Config) parsers(dir string) map[string]strict.Parser {
	return map[string]strict.Parser{
		"path": func(text string) (any, error) { return strict.ResolvePath(dir, text), nil },
		"secretFile": func(text string) (any, error) {
			if text == "" {
				return text, errors.New("must be the path of a file that holds the secret")
			}
			return strict.ResolvePath(dir, text), nil
		},
		"secret":     c.parseSecretName,
		"name":       parseName,
		"listen":     parseListenAddress,
		"member":     parseMemberAddress,
		"source":     parseSourceAddress,
		"asn":        parseASN,
		"routerID":   parseRouterID,
		"timing":     parseTiming,
		"process":    parseProcess,
		"logLevel":   parseLogLevel,
		"zone":       parseZone,
		"positive":   parsePositive,
		"limit":      func(text string) (any, error) { return spelling.Whole(text, 1, 1_000_000) },
		"interval":   parsePollInterval,
		"staffRole":  parseStaffRole,
		"customerID": parseCustomerID,
		"snmpHash":   algorithmParser(snmp.AuthProtocols()),
		"snmpCipher": algorithmParser(snmp.PrivacyProtocols()),
	}
}

// parseSecretName accepts the keys of c.Secrets.
func (c *Config) parseSecretName(name string) (any, error) {
	if _, ok := c.Secrets[name]; !ok {
		// Do not quote the value in the message, because it may be the secret itself.
		return name, errors.New("is not the name of one of the secrets")
	}
	return name, nil
}

// parseName accepts a name that can be used in a certificate.
func parseName(text string) (any, error) {
	if err := auth.CheckName(text); err != nil {
		return text, fmt.Errorf("%q cannot be used: %w", text, err)
	}
	return text, nil
}

func parseListenAddress(text string) (any, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		return text, fmt.Errorf("%q is not host:port, e.g. 127.0.0.1:7400 or [::1]:7400", text)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil {
		return text, fmt.Errorf("%q has no port from 0 to 65535", text)
	} else if n == 0 && host == "" {
		return text, fmt.Errorf("%q specifies neither a host nor a port", text)
	}
	return text, nil
}

func parseMemberAddress(text string) (any, error) {
	if err := api.CheckCalled(text); err != nil {
		return text, fmt.Errorf("%w; write the host:port at which the other nodes reach this member", err)
	}
	return text, nil
}

// parseSourceAddress parses a source address of BGP sessions or probes.
func parseSourceAddress(text string) (any, error) {
	a, err := netip.ParseAddr(text)
	if err != nil || a.IsUnspecified() || a.IsMulticast() {
		return a, fmt.Errorf("%q is not an address of this machine", text)
	}
	return a, nil
}

func parseASN(text string) (any, error) {
	asn, err := spelling.ASN(text)
	if err == nil && asn == 0 {
		err = errors.New("must be an autonomous system number from 1 to 4294967295")
	}
	return asn, err
}

const routerIDAdvice = "a BGP identifier looks like 192.0.2.1 and differs on each node"

func parseRouterID(text string) (any, error) {
	id, err := netip.ParseAddr(text)
	if err != nil || !id.Is4() || id.IsUnspecified() {
		return id, fmt.Errorf("%q is not a usable IPv4 address; %s", text, routerIDAdvice)
	}
	return id, nil
}

func parseTiming(text string) (any, error) {
	timing, ok := controller.TimingProfile(text)
	if !ok {
		return timing, fmt.Errorf("%q is not one of %s, %s", text, controller.TimingDefault, controller.TimingLAN)
	}
	return timing, nil
}

func parseProcess(text string) (any, error) {
	switch p := Process(text); p {
	case Supervised, External:
		return p, nil
	case "in-process":
		return InProcess, nil
	default:
		return Supervised, fmt.Errorf("%q is not one of supervised, external, in-process", text)
	}
}

func parseLogLevel(text string) (any, error) {
	var level slog.Level
	if level.UnmarshalText([]byte(text)) != nil {
		return level, fmt.Errorf("%q is not one of debug, info, warn, error", text)
	}
	return level, nil
}

const unknownZone = "%q is not a known time zone; write one such as Europe/Paris"

func parseZone(text string) (any, error) {
	zone, err := time.LoadLocation(text)
	if err != nil {
		return zone, fmt.Errorf(unknownZone, text)
	}
	return zone, nil
}

func parsePositive(text string) (any, error) {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || n <= 0 {
		return 0, fmt.Errorf("%q is not a positive number", text)
	}
	return n, nil
}

package inventory

import (
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
)

// NewSession compares d with its replacement next, and returns a phrase such as "port, asn change"
// that lists the differences that force a BGP session reset. It returns an empty string if the
// session can stay up. The compared fields must be those for which the speaker restarts a session.
func (d *Router) NewSession(next *Router) string {
	port := func(r *Router) uint16 {
		if r.Port == 0 {
			return 179
		}
		return r.Port
	}
	var fields []string
	for _, f := range [...]struct {
		name    string
		changes bool
	}{
		{"address", d.Address != next.Address},
		{"port", port(d) != port(next)},
		{"asn", d.ASN != next.ASN},
		{"carries", d.Kind() != next.Kind()},
		{"families", d.Speaks(flowspec.IPv4) != next.Speaks(flowspec.IPv4) || d.Speaks(flowspec.IPv6) != next.Speaks(flowspec.IPv6)},
		{"password_secret", d.PasswordSecret != next.PasswordSecret},
		{"ttl_security", d.TTLSecurity != next.TTLSecurity},
		{"hold_time", d.HoldTime != next.HoldTime},
		{"multihop", d.Multihop != next.Multihop},
	} {
		if f.changes {
			fields = append(fields, f.name)
		}
	}
	if len(fields) == 0 {
		return ""
	}
	return strings.Join(fields, ", ") + " " + reason.Choose(len(fields), "changes", "change")
}

package mail

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy"
)

const (
	// lookupTimeout is the timeout for resolving the mail servers of one domain. After it, the
	// servers count as unknown.
	lookupTimeout = 3 * time.Second
	// routeCacheTTL is how long a domain's mail servers are cached, and maxCachedRoutes is the
	// maximum number of cached domains.
	routeCacheTTL   = 10 * time.Minute
	maxCachedRoutes = 1000
)

// mailRoute is a cache entry with the mail servers of a domain.
type mailRoute struct {
	at      time.Time
	servers []mailServer
}

type mailServer struct {
	name    string
	address netip.Addr
}

// acceptedOutcome returns the outcome of an email that the configured mail server accepted for
// relaying. Final delivery is unknown. The second argument names the recipient's mail server if
// that server is under attack (see attackedMailServer). The email then counts as failed, because it
// may not arrive before the attack ends.
func (s *Sender) acceptedOutcome(l *customerMail, attacked string) mailOutcome {
	if attacked != "" && l.link == nil { // Emails about links are not urgent.
		return l.failedOutcome("its mail server " + attacked + " is under attack, so the email may arrive late")
	}
	return l.sentOutcome("mail server " + s.cfg.Server + " accepted the email")
}

// attackedMailServer returns the name and address of one of the recipient's mail servers, if all of
// them are covered by active mitigations. It returns "" if one is not, or if they are unknown.
func (s *Sender) attackedMailServer(ctx context.Context, st *policy.State, to string) (server string) {
	if st.ActiveCount() == 0 {
		return ""
	}
	_, domain, _ := strings.Cut(to, "@")
	for _, m := range s.lookupMailServers(ctx, domain) {
		if !isAddressUnderMitigation(st, m.address) {
			return ""
		}
		server = fmt.Sprintf("%s (%s)", m.name, m.address)
	}
	return server
}

// isAddressUnderMitigation reports whether an active mitigation acts on the address.
func isAddressUnderMitigation(st *policy.State, a netip.Addr) bool {
	customer := st.Lookup(a).Customer
	if customer == nil {
		return false
	}
	for m := range st.ActiveOf(customer.ID) {
		if slices.ContainsFunc(m.Cut.Pieces, func(p netip.Prefix) bool { return p.Contains(a) }) {
			return true
		}
	}
	return false
}

// lookupMailServers returns the mail servers of a domain (RFC 5321, section 5.1), from the cache if
// possible. It returns nil if they cannot be resolved.
func (s *Sender) lookupMailServers(ctx context.Context, domain string) []mailServer {
	if r, ok := s.routes[domain]; ok && time.Since(r.at) < routeCacheTTL {
		return r.servers
	}
	if s.skipDNS {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	names := []string{domain}
	if all, err := s.deps.Resolver.LookupMX(ctx, domain); err == nil && len(all) > 0 {
		names = nil
		for _, mx := range all {
			names = append(names, strings.TrimSuffix(mx.Host, "."))
		}
	}
	r := mailRoute{at: time.Now()}
	for _, name := range names {
		hosts, err := s.deps.Resolver.LookupHost(ctx, name)
		if err != nil {
			continue
		}
		for _, h := range hosts {
			if a, err := netip.ParseAddr(h); err == nil {
				r.servers = append(r.servers, mailServer{name, a.Unmap()})
			}
		}
	}
	s.skipDNS = ctx.Err() != nil
	if len(s.routes) >= maxCachedRoutes {
		clear(s.routes)
	}
	s.routes[domain] = r
	return r.servers
}

package node

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
)

// plaintextHosts lists the hosts to which the user allows secrets to be sent without TLS.
type plaintextHosts []string

// readPlaintextHosts reads the key allow_plaintext of a section.
func readPlaintextHosts(s *strict.Section) (hosts plaintextHosts) {
	for _, item := range s.Texts("allow_plaintext") {
		hosts = append(hosts, strings.ToLower(strings.Trim(item.Value, "[]")))
	}
	return hosts
}

// checkURL returns an error if requests to address would expose a secret. It ignores an invalid
// address, which isHTTPURL finds.
func (hosts plaintextHosts) checkURL(address string, hasCredentials bool) error {
	u, err := url.Parse(address)
	if err != nil || !isHTTPURL(address) || slices.Contains(hosts, strings.ToLower(u.Hostname())) {
		return nil
	}
	remedy := fmt.Sprintf("use https, or add allow_plaintext: [%q] to this section if you trust the path", u.Hostname())
	return plaintext.CheckURL(u, hasCredentials, remedy)
}

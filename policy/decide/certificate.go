package decide

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// maxSerials limits the number of certificates that one request may revoke.
const maxSerials = 1000

// RevokeCertificatesRequest revokes certificates of one identity. The caller must validate the
// identity.
type RevokeCertificatesRequest struct {
	Identity policy.Principal `level:"4"`
	Serials  []string         `level:"4"`
}

func (*RevokeCertificatesRequest) isRequest() {}

func decideRevokeCertificates(s *policy.State, r *RevokeCertificatesRequest, e policy.Entry) Decision {
	var vs violations
	if n := len(r.Serials); n == 0 || n > maxSerials {
		vs.add("serials", fmt.Sprintf("specify 1 to %d serial numbers", maxSerials), "there are %d serial numbers", n)
		return refuseMalformed(vs)
	}
	var d Decision
	var added []string
	for _, text := range r.Serials {
		serial, ok := policy.ParseSerial(text)
		if !ok {
			vs.add("serials", "write the serial number in hexadecimal, as tidegate pki list shows it", "%q is not a serial number", inventory.Clip(text))
			return refuseMalformed(vs)
		}
		if !s.CertificateRevoked(r.Identity, serial) && !slices.Contains(added, serial) {
			added = append(added, serial)
			d.Changes = append(d.Changes, &policy.RevokeCertificate{Identity: r.Identity, Serial: serial, By: e.By, At: e.At})
		}
	}
	if len(added) == 0 {
		return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Reason: reason.Unchanged.Textf("these certificates of %s are already revoked", r.Identity)}}
	}
	d.Verdict = policy.Verdict{Kind: policy.Ended, Reason: reason.CertificateRevoked.Textf("revoked %s of %s (serial %s)",
		format.Plural(len(added), "certificate"), r.Identity, reason.List(added, strings.Clone))}
	return d
}

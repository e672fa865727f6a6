package output

import (
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// issuedCertificate is an issued certificate together with the time at which the cluster revoked
// it, if it did.
type issuedCertificate struct {
	pki.Issued
	Revoked *time.Time `json:"revoked,omitempty"`
}

// IssuedCertificates prints the certificates that a CA has issued. Unless the argument all is true,
// it prints only the newest one of each identity. The argument known is the cluster's certificate
// list, which tells which certificates are revoked. If that list is nil, certificates are shown as
// "issued" instead of "valid".
func (p *Printer) IssuedCertificates(list []pki.Issued, known *pb.ListCertificatesResponse, all bool, now time.Time) error {
	var rows []issuedCertificate
	for i, c := range list {
		renewed := i+1 < len(list) && list[i+1].Who == c.Who
		if renewed && !all {
			continue
		}
		row := issuedCertificate{Issued: c}
		for _, k := range known.GetCertificates() {
			if k.GetRevoked() != nil && k.GetIdentity() == c.Who && k.GetSerial() == c.Serial {
				row.Revoked = new(k.GetRevoked().AsTime())
			}
		}
		rows = append(rows, row)
	}
	if done, err := p.PrintValueIfStructured(rows); done {
		return err
	}
	t := &table{
		head: []string{"WHO", "STATE", "UNTIL", "AUTHORITY", "DIRECTORY", "SERIAL"}, emptyText: "This CA has no list of issued certificates.",
		optional: []string{"AUTHORITY", "DIRECTORY"},
	}
	for _, c := range rows {
		state := expiryState(c.Until, now)
		until := c.Until
		switch {
		case c.Revoked != nil:
			state = cell{"revoked", red}
			until = *c.Revoked
		case known == nil && state.style == green:
			state = cell{text: "issued"}
		}
		t.add(cell{c.Who, bold}, state, cell{text: until.UTC().Format(time.DateOnly)}, cell{text: c.Authority}, cell{text: c.Directory}, cell{text: c.Serial})
	}
	p.printTable(t)
	return nil
}

func expiryState(expires, now time.Time) cell {
	switch {
	case !now.Before(expires):
		return cell{"expired", red}
	case expires.Sub(now) < auth.RenewalWarning:
		return cell{"expires soon", yellow}
	}
	return cell{"valid", green}
}

// Certificates prints the certificates in use and the revoked ones.
func (p *Printer) Certificates(r *pb.ListCertificatesResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{head: []string{"WHO", "STATE", "UNTIL", "SERIAL"}, emptyText: "No node has seen a client certificate."}
	for _, c := range r.GetCertificates() {
		until := c.GetExpires().AsTime()
		state := expiryState(until, p.Now)
		if c.GetRevoked() != nil {
			state, until = cell{"revoked", red}, c.GetRevoked().AsTime()
		}
		t.add(cell{c.GetIdentity(), bold}, state, cell{text: until.Format(time.DateOnly)}, cell{text: c.GetSerial()})
	}
	p.printTable(t)
	return nil
}

// CertificatesRevoked prints the result of a revocation.
func (p *Printer) CertificatesRevoked(r *pb.RevokeCertificatesResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWrapped(normal, "%s.", r.GetText())
	return nil
}

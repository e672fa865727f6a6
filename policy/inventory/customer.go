package inventory

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// Consent specifies who may start mitigations for a customer.
type Consent string

// The values of Consent.
const (
	ConsentAuto   Consent = ""       // policies and operators
	ConsentManual Consent = "manual" // operators; signals are only observed
	ConsentNone   Consent = "none"   // neither policies nor operators
)

// SelfService is a permission that lets a customer manage mitigations in its own address space.
type SelfService string

// The self-service permissions. A customer without any has read-only access.
const (
	// SelfStart lets the customer start manual mitigations, and extend and withdraw them.
	SelfStart SelfService = "start"
	// SelfWithdraw also lets the customer withdraw mitigations that policies started for it.
	SelfWithdraw SelfService = "withdraw"
)

// May returns the zero Reason if the customer has the self-service permission w. Otherwise it
// returns a refusal whose text names the given operation.
func (d *Customer) May(w SelfService, operation string) reason.Reason {
	if slices.Contains(d.SelfService, w) {
		return reason.Reason{}
	}
	return reason.SelfService.Textf("customer %s is not permitted to %s (self_service: %s is not set): ask the operator", d.ID, operation, w)
}

// OwnSpace returns a phrase that lists the customer's official prefixes, for messages that reject a
// target outside them.
func (d *Customer) OwnSpace() string {
	if len(d.Official) == 0 {
		return "the customer has no official prefixes"
	}
	return "its official prefixes are " + reason.List(d.Official, netip.Prefix.String)
}

// OptedOut returns the reason why policies must not mitigate vector v for the customer, or the zero
// Reason if they may.
func (d *Customer) OptedOut(v attack.Vector) reason.Reason {
	switch {
	case d.Mitigation == ConsentManual:
		return reason.CustomerOptedOut.Textf("customer %s is mitigated manually only (mitigation: manual): start it manually if %s agrees",
			d.ID, d.primaryContact())
	case d.Mitigation == ConsentNone:
		return d.RefusesAll()
	case slices.Contains(d.ManualVectors, v):
		return reason.CustomerOptedOut.Textf("customer %s is mitigated manually only against %s (manual_vectors): start it manually if %s agrees",
			d.ID, v, d.primaryContact())
	}
	return reason.Reason{}
}

// RefusesAll returns a refusal if the customer has opted out of all mitigation, including manual
// mitigation. Otherwise it returns the zero Reason.
func (d *Customer) RefusesAll() reason.Reason {
	if d.Mitigation != ConsentNone {
		return reason.Reason{}
	}
	return reason.CustomerOptedOut.Textf("nobody mitigates for customer %s (mitigation: none): ask %s, then apply its document with mitigation: auto or manual",
		d.ID, d.primaryContact())
}

// primaryContact returns the customer's first contact for use in messages, or a placeholder phrase
// if it has none.
func (d *Customer) primaryContact() string {
	if len(d.Contacts) == 0 {
		return "the customer, of whom no contact is stated"
	}
	return d.Contacts[0]
}

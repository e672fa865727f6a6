package record

import (
	"net/netip"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
)

// LetterAttack is the kind of customer email (links.Letter) that reports an attack on a link. A
// Letter of this kind without a recipient address is not sent. It serves as the record of the
// attacks on one link on one day, because attacks on links have no mitigation in which to store
// them.
const LetterAttack = "attack"

const (
	// MaxAttackLetters limits the number of records and emails of kind LetterAttack per customer.
	MaxAttackLetters = 200
	// AttackGrowth is the factor by which an attack's rate must exceed the recorded rate for the
	// record to be updated.
	AttackGrowth = 1.1
)

// LinksPerRecord is the maximum number of links in one snapshot record.
const LinksPerRecord = 500

// The kinds of email to a customer about its use of link addresses.
const (
	// LetterFirst informs the customer that it sends traffic from a link address.
	LetterFirst = "first"
	// LetterReminder reminds the customer that it still sends traffic from a link address.
	LetterReminder = "reminder"
	// LetterClean confirms that a previously notified customer has stopped sending from link
	// addresses.
	LetterClean = "clean"
)

const (
	// LetterPause is the minimum number of days between two emails to a customer about its link
	// usage. An operator can override it.
	LetterPause = 14
	// MaxLetters limits the number of stored emails per customer, excluding those of kind
	// LetterAttack.
	MaxLetters = 50
)

// Link combines a link from the inventory with the customer's progress in moving off the link's
// addresses.
type Link struct {
	Customer *inventory.Customer
	Document *inventory.Link
	Prefix   netip.Prefix // in canonical form
	// Block is the name of the protected block that contains the link. It is empty if there is
	// none.
	Block  string
	Record *links.Record // nil if not in the ledger yet
	// Finding is the link's status according to the field Record alone. Its stage is unknown,
	// sending or clean.
	Finding links.Finding
	Plan    *links.Plan // the customer's plan; never nil
	// Stage is normally Finding.Stage. It is StageFiltered if an edge filter discards the traffic
	// to the link, and StageAgreed if the link still sends but the agreed deadline has not passed.
	// Since is the day on which the filter was recorded for StageFiltered, and otherwise
	// Finding.Since.
	Stage links.Stage
	Since links.Day
}

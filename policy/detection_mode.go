package policy

import (
	"cmp"
	"iter"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// PutDetectionMode stores a detection mode (observe or mitigate) that an operator has set by
// command. The mode is kept outside the documents, because importing or applying a document
// replaces all of it and would undo the command. For the same reason, the stored mode survives the
// deletion of the document.
type PutDetectionMode struct {
	// The field For names the Customer or Detector document whose mode is overridden. Its zero
	// value sets the default for all customers and detectors.
	For  inventory.DocumentRef   `level:"6"`
	Mode inventory.DetectionMode `level:"6"` // empty removes the stored mode
}

func (c *PutDetectionMode) applyTo(s *State, _ Entry) error {
	if c.Mode == "" {
		s.modes.Remove(documentKey(c.For))
	} else {
		s.modes.Set(documentKey(c.For), c)
	}
	return nil
}

func (c *PutDetectionMode) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutDetectionMode) auditObject() string {
	if c.For == (inventory.DocumentRef{}) {
		return "DetectionMode/" + string(c.Mode)
	}
	return c.For.String()
}

func documentKey(ref inventory.DocumentRef) []byte { return []byte(string(ref.Kind) + "/" + ref.Name) }

// StoredModes returns all modes that were set by command.
func (s *State) StoredModes() iter.Seq[*PutDetectionMode] { return s.modes.Values() }

// StoredMode returns the mode that was set by command for a document. For the zero reference, it
// returns the stored default. The result is empty if no mode is stored.
func (s *State) StoredMode(ref inventory.DocumentRef) inventory.DetectionMode {
	if stored, ok := s.modes.Get(documentKey(ref)); ok {
		return stored.Mode
	}
	return ""
}

// CustomerMode returns the customer's own detection mode, preferring a stored mode to the
// document's. The result is empty if the customer follows DetectorMode.
func (s *State) CustomerMode(c *inventory.Customer) inventory.DetectionMode {
	return cmp.Or(s.StoredMode(c.Ref()), c.Detection.Mode)
}

// DetectorMode returns a detector's detection mode for customers that have no mode of their own.
// The result is empty if neither a command nor the document sets one, so that the configuration of
// the detector's collectors decides.
func (s *State) DetectorMode(name string) inventory.DetectionMode {
	ref := inventory.DocumentRef{Kind: inventory.KindDetector, Name: name}
	document, _ := s.Document(ref)
	return cmp.Or(s.StoredMode(ref), inventory.DetectionOf(document).Mode, s.StoredMode(inventory.DocumentRef{}))
}

// builtInDetector is the usual name of the built-in detector.
const builtInDetector = "flows"

// IsOnTrial reports whether a detector's own document sets observe mode, and it does not have the
// usual name of the built-in one. Unless it has collectors, whose document sets the mode of the
// network, such a detector starts no rule, whatever mode a command or a customer has set.
func (s *State) IsOnTrial(detector string) bool {
	document, _ := s.Document(inventory.DocumentRef{Kind: inventory.KindDetector, Name: detector})
	return detector != builtInDetector && inventory.DetectionOf(document).Mode == inventory.DetectionObserve
}

// InObserveMode reports whether observe mode is set for the customer of m or, if the customer has
// no mode, for the detector of m. See ModesBindAllDetectors.
func (s *State) InObserveMode(m *record.Mitigation) bool {
	var mode inventory.DetectionMode
	if c, ok := s.Customer(m.Customer); ok {
		mode = s.CustomerMode(c)
	}
	return cmp.Or(mode, s.DetectorMode(m.Source)) == inventory.DetectionObserve
}

// otherDetectors is the reference under which a stored mode exempts all detectors but the built-in
// one from observe mode. No detector can have this name.
func otherDetectors() inventory.DocumentRef {
	return inventory.DocumentRef{Kind: inventory.KindDetector, Name: "*"}
}

// ModesBindAllDetectors reports whether observe mode applies to every detector. Below Level9 it
// applies only to the built-in one. A cluster that reaches that level with observe mode set keeps
// that meaning until a command sets the mode of all customers, so that the upgrade ends no protection.
func (s *State) ModesBindAllDetectors() bool {
	return s.Level() >= Level9 && s.StoredMode(otherDetectors()) == ""
}

// KeepOtherDetectorsLive returns the changes that must accompany a raise to Level9, so that no
// detector that starts rules today falls under observe mode.
func (s *State) KeepOtherDetectorsLive() []Change {
	if s.Level() >= Level9 || !s.ObservesOtherDetectors() {
		return nil
	}
	return []Change{&PutDetectionMode{For: otherDetectors(), Mode: inventory.DetectionMitigate}}
}

// ObservesOtherDetectors reports whether observe mode is set for the network, for a customer, or for
// a detector that does not have the usual name of the built-in one.
func (s *State) ObservesOtherDetectors() bool {
	for c := range s.Customers() {
		if s.CustomerMode(c) == inventory.DetectionObserve {
			return true
		}
	}
	for d := range s.Documents(inventory.KindDetector) {
		name := d.Ref().Name
		if s.IsOnTrial(name) || (name != builtInDetector && s.DetectorMode(name) == inventory.DetectionObserve) {
			return true
		}
	}
	return s.StoredMode(inventory.DocumentRef{}) == inventory.DetectionObserve
}

// StatesNewMode reports whether applying the document d would give its field detection.mode a new,
// non-empty value. That value then replaces a mode that was set by command.
func (s *State) StatesNewMode(d inventory.Document) bool {
	mode := inventory.DetectionOf(d).Mode
	if mode == "" {
		return false
	}
	old, _ := s.Document(d.Ref())
	return mode != inventory.DetectionOf(old).Mode
}

// pruneDetectionRecords removes the stored detection modes and PutLegacyConfidence marks that the
// document change c supersedes. The argument before is the State before the change, of which only
// the inventory is read.
func (s *State) pruneDetectionRecords(before *State, c Change) {
	switch c := c.(type) {
	case *PutDocument:
		if before.StatesNewMode(c.Document) {
			s.modes.Remove(documentKey(c.Document.Ref()))
			s.pruneCustomerModeOverrides(before, c.Document)
		}
	case *DeleteDocument:
		s.legacyConfidence.Remove(documentKey(c.Ref))
	}
}

// pruneCustomerModeOverrides is called when the Detector document d gets a new detection mode. It
// removes the stored mode of each customer for which EndsOverride is true. It ignores other kinds
// of document.
func (s *State) pruneCustomerModeOverrides(before *State, d inventory.Document) {
	if d.Ref().Kind != inventory.KindDetector {
		return
	}
	for c := range before.Customers() {
		if s.EndsOverride(c, d) {
			s.modes.Remove(documentKey(c.Ref()))
		}
	}
}

// EndsOverride reports whether the stored detection mode of customer c is removed when the Detector
// document d gets its mode. This is the case if a command for all customers overrode the mode in the
// customer's document, and both documents now specify observe mode. Otherwise that customer alone
// would keep a mode that neither document specifies. Ending an override never switches a customer to
// mitigate mode. The trial of another detector ends none, because that would stop all detectors.
func (s *State) EndsOverride(c *inventory.Customer, d inventory.Document) bool {
	if s.Level() >= Level9 && d.Ref().Name != builtInDetector {
		return false
	}
	network := inventory.DetectionOf(d).Mode
	forAll := s.StoredMode(inventory.DocumentRef{})
	overridden := forAll != "" && s.StoredMode(c.Ref()) == forAll
	return overridden && network == inventory.DetectionObserve && c.Detection.Mode == network
}

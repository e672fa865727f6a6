package detect

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

const (
	// stateVersion is the format that stores baseline samples with packSamples, so that saving them
	// while detection runs takes little CPU time.
	stateVersion = 2
	// oldestVersion is the format that encodes baseline samples with gob. It is only read.
	oldestVersion = 1
)

// savedState is the detector's state that survives a restart. The state file is a gob stream of a
// savedState followed by each savedZone, wrapped in uncompressed gzip for its checksum. The names
// of the exported fields are part of the file format.
type savedState struct {
	Version   int
	Observed  float64
	Customers []Customer
	Since     map[netip.Prefix]float64
	Exporters []exporter
	Mitigated map[string]bool
	Attacks   []savedAttack
	Held      []savedHeldDiscards
	LastSeen  map[string]time.Time // keyed by customer ID
	Lines     map[string]savedLine // keyed by customer ID
	Shared    []savedServices
	Transits  []savedTransit
	Leaving   map[string]float64 // see handover.leaving
	Deferred  []string           // keys of handover.deferredUntil
	Index     uint64             // log index of the inventory

	zones []savedZone
}

// savedLine holds the saved measurements of a customer's line.
type savedLine struct {
	Peak     congestion.Peak
	Measured congestion.Capacity
}

// savedZone is the form of a zone in the state file.
type savedZone struct {
	Prefix   netip.Prefix
	Age      float64
	Usual    [classCount]signature.Rate
	Baseline sampleWindow
	// FedBy is a bit set of the zone's exporters with numbers below fedByBits, which earlier builds
	// read too. AlsoFedBy lists its other exporters.
	FedBy     uint64
	AlsoFedBy []uint16
	// Packed holds the samples of Baseline in files of the format stateVersion.
	Packed []byte
	// Attack and Exporters are read from the files of earlier versions, which stored each attack
	// with its zone. They are no longer written.
	Attack    *AttackUpdate
	Exporters []uint16
}

// fedByBits is the width of savedZone.FedBy.
const fedByBits = 64

// setExporters replaces the exporters that send the zone's flows.
func (z *savedZone) setExporters(exporters exporterSet) {
	z.FedBy = 0
	z.AlsoFedBy = nil
	for _, exporter := range exporters {
		if exporter < fedByBits {
			z.FedBy |= 1 << exporter
		} else {
			z.AlsoFedBy = append(z.AlsoFedBy, exporter)
		}
	}
}

// exporters returns the exporters that send the zone's flows. It omits invalid numbers, given the
// count of known exporters.
func (z *savedZone) exporters(count int) (set exporterSet) {
	for exporter := range uint16(min(count, fedByBits)) {
		if z.FedBy&(1<<exporter) != 0 {
			set.add(exporter)
		}
	}
	for _, exporter := range z.AlsoFedBy {
		if int(exporter) < count {
			set.add(exporter)
		}
	}
	return set
}

// savedAttack is the form of an attackState in the state file.
type savedAttack struct {
	ID        string
	Targets   []netip.Prefix
	Link      bool
	Parts     []AttackUpdate
	Exporters []uint16 // exporters that saw the attack

	// Demoted, Without and Capacity preserve what revisions of the rules have found. Demoted lists
	// the discards that became a rate limit, Without lists the banned component types, and Capacity
	// is the capacity search's estimate in bits per second.
	Demoted  []flowspec.Match
	Without  []flowspec.ComponentType
	Capacity float64
	// Search is the whole state of the capacity search. Earlier builds write and read only Capacity.
	Search congestion.Search
	// ProvenCapacity is harmHistory.provenCapacity, which cannot be measured again under rules.
	ProvenCapacity float64
	// FilledTransit is attackState.filledTransit. It is valid only if TransitKnown is true, which it is
	// not in the files of earlier builds.
	FilledTransit, TransitKnown bool
}

// snapshot returns the detector's state in a form that another goroutine can save while detection
// continues.
func (d *Detector) snapshot() *savedState {
	s := &savedState{Version: stateVersion, Observed: d.observedSeconds, Customers: d.customers, Since: map[netip.Prefix]float64{}}
	for prefix, a := range d.allocations.All() {
		s.Since[prefix] = a.since
		if !d.isLearned(a) {
			// Learning must restart after a restore, because the samples seen so far may still be
			// pending, and those are not saved.
			s.Since[prefix] = d.observedSeconds
		}
	}
	for _, z := range d.zones {
		saved := savedZone{Prefix: z.prefix, Age: z.age, Baseline: z.baseline}
		saved.setExporters(z.exporters)
		for i := range z.meters {
			saved.Usual[i] = z.meters[i].usual
		}
		s.zones = append(s.zones, saved)
	}
	s.Index = cmp.Or(d.inventoryVersion.Load(), &InventoryVersion{}).Index
	s.Leaving = maps.Clone(d.handover.leaving)
	s.Deferred = slices.Collect(maps.Keys(d.handover.deferredUntil))
	s.Shared = d.shared.snapshot()
	s.Transits = d.savedTransits()
	s.LastSeen = map[string]time.Time{}
	s.Lines = map[string]savedLine{}
	for _, site := range d.customerStates {
		s.Lines[site.ID] = savedLine{site.peak, site.measuredCapacity}
		s.LastSeen[site.ID] = site.lastSeen
		for _, h := range site.held {
			s.Held = append(s.Held, savedHeldDiscards{End: h.end, HeldFor: h.heldFor})
		}
		for _, a := range site.attacks {
			saved := savedAttack{ID: a.id, Targets: a.targets, Link: a.link, Exporters: slices.Collect(maps.Keys(a.exporters))}
			saved.Demoted = slices.Clone(a.demoted)
			saved.Without = a.bannedComponents
			saved.Capacity = site.anomaly.search.Bits
			saved.Search = site.anomaly.search
			saved.ProvenCapacity = site.anomaly.provenCapacity
			saved.FilledTransit = a.filledTransit
			saved.TransitKnown = true
			for _, p := range a.signals {
				if p != nil {
					saved.Parts = append(saved.Parts, p.AttackUpdate)
				}
			}
			s.Attacks = append(s.Attacks, saved)
		}
	}
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	s.Exporters = slices.Clone(d.inbox.exporters)
	s.Mitigated = map[string]bool{}
	for id, a := range d.inbox.verdicts {
		s.Mitigated[id] = a.mitigated
	}
	return s
}

// save writes the state to file, replacing it atomically.
func (s *savedState) save(file string) error {
	return atomicfile.Stream(file, atomicfile.Sync, s.write)
}

func (s *savedState) write(w io.Writer) error {
	framed, err := gzip.NewWriterLevel(w, gzip.NoCompression)
	if err != nil {
		return err
	}
	enc := gob.NewEncoder(framed)
	err = enc.Encode(s)
	var packed []byte
	for i := 0; i < len(s.zones) && err == nil; i++ {
		z := s.zones[i]
		packed = packSamples(packed[:0], z.Baseline.Samples)
		z.Packed = packed
		z.Baseline.Samples = nil
		err = enc.Encode(&z)
	}
	return errors.Join(err, framed.Close())
}

func readState(r io.Reader) (*savedState, error) {
	framed, err := gzip.NewReader(bufio.NewReader(r))
	if err != nil {
		return nil, err
	}
	s, dec := &savedState{}, gob.NewDecoder(framed)
	if err := dec.Decode(s); err != nil {
		return nil, err
	}
	if s.Version < oldestVersion || s.Version > stateVersion {
		return nil, fmt.Errorf("format version %d is not supported", s.Version)
	}
	for {
		var z savedZone
		if err := dec.Decode(&z); errors.Is(err, io.EOF) {
			return s, nil
		} else if err != nil {
			return nil, err
		}
		if len(z.Packed) > 0 {
			z.Baseline.Samples = unpackSamples(z.Packed)
			z.Packed = nil
		}
		s.zones = append(s.zones, z)
	}
}

// Load restores the state that Run saved in file, if the file exists. Call it before any other
// method. After an error the detector is unchanged, and a file that could not be decoded has been
// renamed to FILE.bad.
func (d *Detector) Load(file string) error {
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	s, err := readState(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("cannot read %q: %w", file, err), os.Rename(file, file+".bad"))
	}
	d.restore(s)
	d.publishView() // The first status report to the cluster needs a published view.
	return nil
}

func (d *Detector) restore(s *savedState) {
	d.observedSeconds = s.Observed
	d.handover.leaving = s.Leaving
	d.SuppressNewAttacks(s.Deferred)
	d.inventoryVersion.Store(&InventoryVersion{Index: s.Index})
	d.shared.restore(s.Shared)
	d.restoreTransits(s.Transits)
	d.inbox.exporters = s.Exporters
	for i, e := range s.Exporters {
		d.inbox.index[e.Address] = uint16(i)
	}
	d.SetCustomers(s.Customers)
	for prefix, a := range d.allocations.All() {
		a.since = s.Since[prefix]
		a.lastSeen = s.LastSeen[a.ID]
		a.peak = s.Lines[a.ID].Peak
		a.measuredCapacity = s.Lines[a.ID].Measured
	}
	for _, saved := range s.zones {
		owner, ok := d.allocations.LookupPrefix(saved.Prefix)
		if !ok { // This includes the zones of unassigned space, which need no history.
			continue
		}
		z := &zone{prefix: saved.Prefix, owner: owner, age: saved.Age, exporters: saved.exporters(len(s.Exporters))}
		for i, usual := range saved.Usual {
			z.meters[i].usual = usual
		}
		for i := range saved.Baseline.Samples {
			saved.Baseline.Samples[i].classify(owner.Services)
		}
		z.setBaseline(saved.Baseline)
		d.addZone(z)
		if old := saved.Attack; old != nil {
			s.Attacks = append(s.Attacks, savedAttack{ID: old.ID, Targets: old.Targets, Parts: []AttackUpdate{*old}, Exporters: saved.Exporters})
		}
	}
	for _, saved := range s.Attacks {
		d.restoreAttack(saved, s.Mitigated)
	}
	for _, saved := range s.Held {
		d.restoreHeldDiscards(saved)
	}
}

// restoreAttack resumes a saved attack. Until samples confirm the attack, it only renews its
// existing rules.
func (d *Detector) restoreAttack(saved savedAttack, mitigated map[string]bool) {
	a := newAttackState(saved.ID, saved.Link)
	a.targets = saved.Targets
	a.demoted = saved.Demoted
	a.bannedComponents = saved.Without
	for _, i := range saved.Exporters {
		if int(i) < len(d.inbox.exporters) {
			a.exporters[i] = true
		}
	}
	for _, r := range saved.Parts {
		p := &attackSignal{AttackUpdate: r}
		if r.Result.Verdict != signature.Doubtful {
			p.matches = allMatches(&r.Result)
		}
		p.syncWatches()
		p.life = lifecycle.Restore(len(p.matches) > 0)
		p.Result.Confidence = cmp.Or(r.Result.Confidence, signature.ConfidenceOverload)
		switch {
		case r.Result.Verdict == signature.Separable:
			a.signals[signatureSignal] = p
		case p.isRateLimit() && len(p.matches) > 0:
			a.signals[limitSignal] = p
		default:
			a.signals[remainderSignal] = p
		}
		// A signal of a deferred customer has never been sent, so it has no verdict.
		_, answered := mitigated[r.ID]
		d.inbox.setVerdict(r.ID, clusterVerdict{known: answered, mitigated: mitigated[r.ID]})
	}
	if owner := d.reassignAttack(a); owner != nil {
		owner.anomaly.resumeSearch(&saved)
		a.filledTransit = saved.FilledTransit
		if !saved.TransitKnown {
			a.filledTransit = slices.ContainsFunc(d.transits, func(t *transit) bool {
				_, victim := t.victims[owner.ID]
				return victim
			})
		}
	}
}

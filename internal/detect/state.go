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
	"github.com/tidegate/tidegate/internal/atomicfile"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

const (
	// stateVersion packs the samples of baselines, so that saving them beside detection costs little CPU time.
	stateVersion = 2
	// portableVersion leaves them to gob. Earlier builds read no other, so it is written at a stop, which may be for a rollback.
	portableVersion = 1
)

// state is what survives a restart. The file is a gob stream of the state and then of each zone, in gzip framing for its checksum.
type state struct {
	Version   int
	Observed  float64
	Customers []Customer
	Since     map[netip.Prefix]float64
	Exporters []exporter
	Mitigated map[string]bool
	Attacks   []savedAttack
	LastSeen  map[string]time.Time // by customer
	Lines     map[string]savedLine // likewise
	Shared    []savedServices
	Transits  []savedTransit
	Leaving   map[string]float64 // see handover
	Deferred  []string           // likewise
	Index     uint64             // of the inventory

	zones []savedZone
}

type savedLine struct {
	Peak     congestion.Peak
	Measured congestion.Capacity
}

type savedZone struct {
	Prefix   netip.Prefix
	Age      float64
	Usual    [classes]signature.Rate
	Baseline pool
	FedBy    exporterSet
	Packed   []byte // in the file, the samples of Baseline
	// Earlier versions kept each attack with its zone. They are read, and no longer written.
	Attack    *AttackUpdate
	Exporters []uint16
}

type savedAttack struct {
	ID        string
	Targets   []netip.Prefix
	Link      bool
	Parts     []AttackUpdate
	Exporters []uint16 // that have seen it

	// What its revisions have found:
	Demoted  []flowspec.Match
	Without  []flowspec.ComponentType
	Capacity float64
}

// snapshot returns the state, which another goroutine may then save.
func (d *Detector) snapshot() *state {
	s := &state{Version: stateVersion, Observed: d.observed, Customers: d.customers, Since: map[netip.Prefix]float64{}}
	for prefix, a := range d.allocations.All() {
		s.Since[prefix] = a.since
		if !d.ready(a) {
			s.Since[prefix] = d.observed // what it has seen may still be pending
		}
	}
	for _, z := range d.zones {
		saved := savedZone{Prefix: z.prefix, Age: z.age, Baseline: z.baseline, FedBy: z.exporters}
		for i := range z.meters {
			saved.Usual[i] = z.meters[i].usual
		}
		s.zones = append(s.zones, saved)
	}
	s.Index = cmp.Or(d.fetched.Load(), &Inventory{}).Index
	s.Leaving = maps.Clone(d.handover.leaving)
	s.Deferred = slices.Collect(maps.Keys(d.handover.until))
	s.Shared = d.shared.snapshot()
	s.Transits = d.savedTransits()
	s.LastSeen = map[string]time.Time{}
	s.Lines = map[string]savedLine{}
	for _, site := range d.sites {
		s.Lines[site.ID] = savedLine{site.peak, site.measured}
		s.LastSeen[site.ID] = site.lastSeen
		for _, a := range site.attacks {
			saved := savedAttack{ID: a.id, Targets: a.targets, Link: a.link, Exporters: slices.Collect(maps.Keys(a.exporters))}
			saved.Demoted = slices.Clone(a.demoted)
			saved.Without = a.without
			saved.Capacity = site.episode.search.Bits
			for _, p := range a.parts {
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
	for id, a := range d.inbox.answers {
		s.Mitigated[id] = a.mitigated
	}
	return s
}

// save replaces the file atomically.
func (s *state) save(file string) error { return atomicfile.Stream(file, atomicfile.Sync, s.write) }

func (s *state) write(w io.Writer) error {
	framed, err := gzip.NewWriterLevel(w, gzip.NoCompression)
	if err != nil {
		return err
	}
	enc := gob.NewEncoder(framed)
	err = enc.Encode(s)
	var packed []byte
	for i := 0; i < len(s.zones) && err == nil; i++ {
		z := s.zones[i]
		if s.Version != portableVersion {
			packed = pack(packed[:0], z.Baseline.Samples)
			z.Packed = packed
			z.Baseline.Samples = nil
		}
		err = enc.Encode(&z)
	}
	return errors.Join(err, framed.Close())
}

func readState(r io.Reader) (*state, error) {
	framed, err := gzip.NewReader(bufio.NewReader(r))
	if err != nil {
		return nil, err
	}
	s, dec := &state{}, gob.NewDecoder(framed)
	if err := dec.Decode(s); err != nil {
		return nil, err
	}
	if s.Version < portableVersion || s.Version > stateVersion {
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
			z.Baseline.Samples = unpack(z.Packed)
			z.Packed = nil
		}
		s.zones = append(s.zones, z)
	}
}

// Load restores what Run saved, if the file exists. Call it before any other method. After an error the detector is unchanged,
// and a damaged file has been renamed to FILE.bad.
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
	d.publish() // for the first report to the nodes
	return nil
}

func (d *Detector) restore(s *state) {
	d.observed = s.Observed
	d.handover.leaving = s.Leaving
	d.Defer(s.Deferred)
	d.fetched.Store(&Inventory{Index: s.Index})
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
		a.measured = s.Lines[a.ID].Measured
	}
	for _, saved := range s.zones {
		owner, ok := d.allocations.LookupPrefix(saved.Prefix)
		if !ok {
			continue
		}
		z := &zone{prefix: saved.Prefix, owner: owner, age: saved.Age, exporters: saved.FedBy}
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
}

// restoreAttack resumes an attack. Until samples show it again, it only keeps the rules that it has.
func (d *Detector) restoreAttack(saved savedAttack, mitigated map[string]bool) {
	a := newIncident(saved.ID, saved.Link)
	a.targets = saved.Targets
	a.demoted = saved.Demoted
	a.without = saved.Without
	for _, i := range saved.Exporters {
		if int(i) < len(d.inbox.exporters) {
			a.exporters[i] = true
		}
	}
	for _, r := range saved.Parts {
		p := &part{AttackUpdate: r, restored: true}
		if r.Result.Verdict != signature.Doubtful {
			p.matches = allMatches(&r.Result)
		}
		p.Result.Confidence = cmp.Or(r.Result.Confidence, signature.ConfidenceOverload)
		switch {
		case r.Result.Verdict == signature.Separable:
			a.parts[signaturePart] = p
		case p.limits() && len(p.matches) > 0:
			a.parts[limitPart] = p
		default:
			a.parts[restPart] = p
		}
		_, answered := mitigated[r.ID] // a deferred report has never been sent
		d.inbox.setAnswer(r.ID, answer{known: answered, mitigated: mitigated[r.ID]})
	}
	if owner := d.moveAttack(a); owner != nil {
		owner.episode.search = congestion.Search{Bits: saved.Capacity, Lowered: true}
	}
}

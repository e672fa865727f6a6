package profile

import "cmp"

// Evidence is the record of a test run against real router software. The records are the files in
// bgp/profile/evidence, most of them written by the script in
// docs/contributing/record-a-router-run. recordedRuns is generated from these files, and
// TestEvidence checks that it is up to date.
type Evidence struct {
	Profile  string `json:"profile"`
	Software string `json:"software"` // e.g. "FRRouting bgpd 8.4.4"
	System   string `json:"system"`   // platform that the software ran on
	Date     string `json:"date"`     // date of the run, e.g. "2026-07-14"
	Where    string `json:"where"`    // script or command that ran the test
	// Enforced reports whether the run sent packets and observed that they were discarded. If it is
	// false, the run shows only that the session is established, and that rules and actions are
	// received and understood.
	Enforced bool   `json:"enforced"`
	Steps    []Step `json:"steps"`
}

// A Step is one check in a recorded run, with its result.
type Step struct {
	Name   string `json:"name"`
	Result Result `json:"result"`
	Seen   string `json:"seen"` // description or router output
}

// Result is the outcome of a Step.
type Result string

// The possible results of a Step. Step.Seen holds the details.
const (
	Passed   Result = "passed"   // the router behaved as required
	Failed   Result = "failed"   // the router behaved differently
	Observed Result = "observed" // informational; neither pass nor fail
	Skipped  Result = "skipped"  // the check was not run
)

// Tested returns the newest recorded run of the profile's software in which the rules were
// received, and reports whether one exists. If none does, the profile is untested; see the package
// documentation for the consequences.
func (p *Profile) Tested() (Evidence, bool) {
	var newest Evidence
	found := false
	for _, e := range p.Runs() {
		if e.rulesReceived() && (!found || e.Date >= newest.Date) {
			newest, found = e, true
		}
	}
	return newest, found
}

// Runs returns all recorded runs of this profile's software.
func (p *Profile) Runs() []Evidence {
	var out []Evidence
	for _, e := range recordedRuns() {
		if e.Profile == cmp.Or(p.evidenceProfile, p.Name) {
			out = append(out, e)
		}
	}
	return out
}

// stepReceived is the name of the step that must have passed for a run to count as evidence.
const stepReceived = "received"

func (e Evidence) rulesReceived() bool {
	for _, s := range e.Steps {
		if s.Name == stepReceived {
			return s.Result == Passed
		}
	}
	return false
}

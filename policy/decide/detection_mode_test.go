package decide_test

import (
	"cmp"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestDetectionModeOverridesSurviveApplies checks a customer's effective detection mode through a
// sequence of applies and SetMode requests. A mode that was set by request stays until a document
// changes its own mode, and it survives a snapshot.
func TestDetectionModeOverridesSurviveApplies(t *testing.T) {
	const live, observe = inventory.DetectionMitigate, inventory.DetectionObserve
	// The first arguments only make the documents differ. The detector's document sets the mode of
	// the whole network, which applies if the customer has no mode of its own.
	customer := func(name string, mode inventory.DetectionMode) decide.Request {
		return applyOf(&inventory.Customer{ID: "pilot", Name: name, Official: pfxs("198.18.7.0/24"), Detection: inventory.Detection{Mode: mode}})
	}
	detector := func(note string, mode inventory.DetectionMode) decide.Request {
		return applyOf(&inventory.Detector{Name: "flows", Trust: 1, Note: note, Detection: inventory.Detection{Mode: mode}})
	}
	w := restrictedWorld(t)
	for _, step := range []struct {
		name    string
		request decide.Request
		want    inventory.DetectionMode
	}{
		{"nothing is stated", customer("a", ""), ""},
		{"the network's document", detector("a", observe), observe},
		{"going live", &decide.SetModeRequest{Mode: live, Customers: []string{"pilot", "pilot"}}, live},
		{"the customer's document changes without a mode", customer("b", ""), live},
		{"a new mode in the document", customer("b", observe), observe},
		{"all go live, which spares the customer", &decide.SetModeRequest{Mode: live, All: true}, observe},
		{"the customer goes live by name", &decide.SetModeRequest{Mode: live, Customers: []string{"pilot"}}, live},
		{"all go live, which does not undo that", &decide.SetModeRequest{Mode: live, All: true}, live},
		{"the document's old mode again", customer("c", observe), live},
		{"the document loses its mode", customer("c", ""), live},
		{"all go back", &decide.SetModeRequest{Mode: observe, All: true}, observe},
		{"the network's document loses its mode", detector("b", ""), observe},
		{"a new mode for the network", detector("b", live), live},
		{"all go back again", &decide.SetModeRequest{Mode: observe, All: true}, observe},
		{"the network's old mode again", detector("c", live), observe},
		{"the document states a mode again", customer("c", observe), observe},
		{"all go live again", &decide.SetModeRequest{Mode: live, All: true}, observe},
		{"the customer follows by name", &decide.SetModeRequest{Mode: live, Customers: []string{"pilot"}}, live},
		{"the network's document changes to observe", detector("c", observe), observe},
		{"the customer's document says live", customer("c", live), live},
		{"a command sets all to observe", &decide.SetModeRequest{Mode: observe, All: true}, observe},
		{"the network's document does not undo that override", detector("c", live), observe},
	} {
		if _, isCommand := step.request.(*decide.SetModeRequest); isCommand {
			w.must(record.Merged, reason.ModeSet, step.request)
		} else {
			w.must(record.Mitigated, reason.Applied, step.request)
		}
		restored, err := policy.Restore(func(yield func(policy.Record, error) bool) {
			w.s.Records()(func(r policy.Record) bool { return yield(r, nil) })
		})
		if err != nil || restored.Digest() != w.s.Digest() {
			t.Fatalf("%s: Restore error = %v, want nil and an unchanged digest", step.name, err)
		}
		c, _ := restored.Customer("pilot")
		expectEqual(t, step.name, step.want, cmp.Or(restored.CustomerMode(c), restored.DetectorMode("flows")))
	}
	w.must(record.Refused, reason.UnknownCustomer, &decide.SetModeRequest{Mode: live, Customers: []string{"pilot", "typo"}})
	w.must(record.Refused, reason.Malformed, &decide.SetModeRequest{Mode: live})
	w.must(record.Refused, reason.Malformed, &decide.SetModeRequest{Mode: "on", All: true})
}

// TestUpgradeKeepsOtherDetectorsLive checks that observe mode which was set before Level9 does not
// begin to bind other detectors when the level is raised, but only with the next command for all.
func TestUpgradeKeepsOtherDetectorsLive(t *testing.T) {
	observeAll := &decide.SetModeRequest{Mode: inventory.DetectionObserve, All: true}
	observing := inventory.Detection{Mode: inventory.DetectionObserve}
	for name, tt := range map[string]struct {
		before    decide.Request
		wantBound bool
	}{
		"a command for all":                {observeAll, false},
		"a customer's document":            {applyOf(&inventory.Customer{ID: "pilot", Official: pfxs("198.18.7.0/24"), Detection: observing}), false},
		"another detector's document":      {applyOf(&inventory.Detector{Name: "fnm-1", Trust: 1, Detection: observing}), false},
		"the built-in detector's document": {applyOf(&inventory.Detector{Name: "flows", Trust: 1, Detection: observing}), true},
	} {
		w := worldAt(t, policy.LevelNetwork, baseDocs()...)
		w.decide(tt.before)
		expectEqual(t, name+": bound before the raise", false, w.s.ModesBindAllDetectors())
		w.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.Level9})
		expectEqual(t, name+": bound after the raise", tt.wantBound, restored(t, w.s).ModesBindAllDetectors())
		w.must(record.Merged, reason.ModeSet, observeAll)
		expectEqual(t, name+": bound after the next command", true, w.s.ModesBindAllDetectors())
	}
}

// TestUpgradeKeepsAnOverriddenDetectorLive checks that a detector whose observe mode a command has
// overridden does not go on trial when the level is raised.
func TestUpgradeKeepsAnOverriddenDetectorLive(t *testing.T) {
	w := worldAt(t, policy.LevelNetwork, baseDocs()...)
	w.decide(applyOf(&inventory.Detector{Name: "fnm-1", Trust: 1, Detection: inventory.Detection{Mode: inventory.DetectionObserve}}))
	w.must(record.Merged, reason.ModeSet, &decide.SetModeRequest{Mode: inventory.DetectionMitigate, All: true})
	w.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.Level9})
	expectEqual(t, "bound after the raise", false, w.s.ModesBindAllDetectors())
}

// TestTrialOfADetectorKeepsCustomersLive checks that a customer which went live despite its document
// stays live when another detector goes on trial.
func TestTrialOfADetectorKeepsCustomersLive(t *testing.T) {
	observing := inventory.Detection{Mode: inventory.DetectionObserve}
	pilot := &inventory.Customer{ID: "pilot", Official: pfxs("198.18.7.0/24"), Detection: observing}
	w := newWorld(t, append(baseDocs(), pilot)...)
	w.must(record.Merged, reason.ModeSet, &decide.SetModeRequest{Mode: inventory.DetectionMitigate, All: true})
	w.must(record.Merged, reason.ModeSet, &decide.SetModeRequest{Mode: inventory.DetectionMitigate, Customers: []string{"pilot"}})
	w.must(record.Mitigated, reason.Applied, applyOf(&inventory.Detector{Name: "fnm-1", Trust: 1, Detection: observing}))
	expectEqual(t, "the customer's mode", inventory.DetectionMitigate, w.s.CustomerMode(pilot))
}

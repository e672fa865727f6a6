package policycheck_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/cli/policycheck"
)

const transit = inventory + `
---
kind: Router
name: edge1-transit
address: 192.0.2.31
asn: 65010
profile: frr
carries: upstream
discard_ipv4: 192.0.2.1
max_prefix: 100
---
kind: Upstream
name: transit-a
asn: 64510
routers: [{router: edge1-transit}]
capacity: 10Gbps
tag: "65010:9001"
communities: ["65535:666"]
---
kind: Upstream
name: transit-b
asn: 64511
routers: [{router: edge1-transit}]
tag: "65010:9002"
communities: ["65535:666"]
---
kind: Policy
name: asking
vectors: [memcached_amplification]
ladder:
  - action: {discard: true}
  - action: {upstream: transit-a}
    after: 1m
lifetime: 10m
`

// TestEscalationToProviderRequiresSaturatedCircuit checks that an escalation step that asks an
// upstream provider for help is taken only when a case declares the transit circuit full. Otherwise
// the result must describe the pending step. If the upstream declared full is unknown or has no
// capacity, the case must fail.
func TestEscalationToProviderRequiresSaturatedCircuit(t *testing.T) {
	cases, err := policycheck.Parse("cases.yaml", []byte(`
- name: room is left
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.9/32]}
    - {vector: memcached_amplification, targets: [203.0.113.9/32], kind: update, after: 2m}
  expect: {step: 1}
- name: the link is full
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.9/32]}
    - {vector: memcached_amplification, targets: [203.0.113.9/32], kind: update, after: 2m, full: [transit-a]}
  expect: {step: 2, rules: [dst 203.0.113.9/32 => upstream transit-a]}
- name: it fills later
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.9/32]}
    - {vector: memcached_amplification, targets: [203.0.113.9/32], kind: update, after: 2m}
    - {full: [transit-a]}
  expect: {step: 2}
- name: no such link
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.9/32], full: [transit-z]}
  expect: {step: 1}
- name: nobody knows what the link carries
  signals:
    - {vector: memcached_amplification, targets: [203.0.113.9/32], full: [transit-b]}
  expect: {step: 1}
`))
	if err != nil {
		t.Fatal(err)
	}
	results, err := policycheck.Run(cases, rehearsalFactory(t, transit))
	if err != nil {
		t.Fatal(err)
	}
	const next = "step 2 (upstream transit-a) waits until the circuit is full: 9Gbps or more from transit-a, at the earliest 1m after the start"
	type outcome struct {
		Next        string
		Differences []string
	}
	// There is one outcome for each case above, in the same order. The 9Gbps in next are 90 % of
	// the capacity of transit-a. The document of transit-b states no capacity.
	want := []outcome{
		{next, nil},
		{"", nil},
		{"", nil},
		{next, []string{`full: there is no upstream "transit-z" in the inventory`}},
		{next, []string{`full: upstream "transit-b" has no capacity, so its transit circuits never count as full: add capacity to its document`}},
	}
	var got []outcome
	for _, r := range results {
		got = append(got, outcome{r.Next, r.Differences})
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("results (-want +got):\n%s", diff)
	}
}

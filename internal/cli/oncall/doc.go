// Package oncall implements the commands that people use during an attack: attacks, mitigations,
// approvals, signals, rules, detectors, providers and reports.
package oncall

package demo

import (
	_ "embed"
	"strings"
)

//go:embed sample/inventory.yaml
var sampleInventory string

//go:embed sample/router.yaml
var sampleRouter string

//go:embed sample/circuit.yaml
var sampleCircuit string

func joinWithCommas(words []string) string { return strings.Join(words, ", ") }

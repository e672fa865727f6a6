// Package defaults embeds the default policies, which `tidegate policy defaults` prints.
package defaults

import _ "embed" // for the directives below

// Policies holds the default policies, as commented YAML.
//
//go:embed policies.yaml
var Policies string

// Cases holds test cases that demonstrate the default policies.
//
//go:embed cases.yaml
var Cases string

// Example holds the inventory that Cases refers to.
//
//go:embed example.yaml
var Example string

// Scrubber holds a policy that diverts floods to the scrubber NAME.
//
//go:embed scrubber.yaml
var Scrubber string

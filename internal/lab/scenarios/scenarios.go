// Package scenarios embeds the built-in drill scenarios, which package drill reads. To write a new
// scenario, start from a copy of one of these YAML files.
package scenarios

import "embed"

// Files holds the scenarios. A scenario's name is its file name without the extension .yaml.
//
//go:embed *.yaml
var Files embed.FS

package attack

import (
	"slices"
	"strings"
)

// Words returns the vector's name as it appears in a sentence, such as "DNS amplification".
func (v Vector) Words() string {
	first, rest, _ := strings.Cut(string(v), "_")
	if v == "" || v == VectorUnknown {
		return "attack"
	}
	if rest != "" && !slices.Contains([]string{"memcached", "portmap", "ubiquiti", "plex", "fragment", "carpet"}, first) {
		first = strings.ToUpper(first)
	}
	return strings.ReplaceAll(strings.TrimSpace(first+" "+rest), "_", " ")
}

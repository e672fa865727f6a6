package decode

// defaultMemory is Config.Memory if that is 0.
const defaultMemory = 64 << 20

// memory counts the octets that all exporters together make the decoder keep.
type memory struct{ used, limit int }

// take reports whether there was room for something without which flows cannot be read.
func (m *memory) take(octets int) bool {
	if m.used+octets > m.limit {
		return false
	}
	m.used += octets
	return true
}

// takeSpare is take for what only improves the result. It leaves a quarter for templates and sampling rates.
func (m *memory) takeSpare(octets int) bool {
	return m.used+octets <= m.limit/4*3 && m.take(octets)
}

func (m *memory) release(octets int) { m.used -= octets }

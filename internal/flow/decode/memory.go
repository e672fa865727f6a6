package decode

// defaultMemory is the default for Config.Memory.
const defaultMemory = 64 << 20

// memoryBudget accounts for the memory, in octets, that the decoder uses for the state of all
// exporters.
type memory struct{ used, limit int }

// reserve reserves memory for state that is required to decode flows, and reports whether enough
// was available.
func (m *memory) take(octets int) bool {
	if m.used+octets > m.limit {
		return false
	}
	m.used += octets
	return true
}

// reserveOptional is like reserve, but for state that only improves the results. It leaves a
// quarter of the budget for templates and sampling rates.
func (m *memory) takeSpare(octets int) bool {
	return m.used+octets <= m.limit/4*3 && m.take(octets)
}

func (m *memory) release(octets int) { m.used -= octets }

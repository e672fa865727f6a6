package decode

// defaultMemory is the default for Config.Memory.
const defaultMemory = 64 << 20

// memoryBudget accounts for the memory, in octets, that the decoder uses for the state of all
// exporters.
type memoryBudget struct{ used, limit int }

// reserve reserves memory for state that is required to decode flows, and reports whether enough
// was available.
func (m *memoryBudget) reserve(octets int) bool {
	if m.used+octets > m.limit {
		return false
	}
	m.used += octets
	return true
}

// reserveOptional is like reserve, but for state that only improves the results. It leaves a
// quarter of the budget for templates and sampling rates.
func (m *memoryBudget) reserveOptional(octets int) bool {
	return m.used+octets <= m.limit/4*3 && m.reserve(octets)
}

func (m *memoryBudget) release(octets int) { m.used -= octets }

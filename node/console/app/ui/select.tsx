//! A list to choose from, for a choice that changes what a dialog shows.

type Props = { label: string; options: string[]; value: string; onChange: (value: string) => void };

export function Select({ label, options, value, onChange }: Props) {
  return (
    <label class="named">
      <span>{label}</span>
      <select aria-label={label} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        {options.map((option) => (
          <option key={option}>{option}</option>
        ))}
      </select>
    </label>
  );
}

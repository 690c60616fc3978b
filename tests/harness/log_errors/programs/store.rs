fn apply(entries: &[u8]) -> u8 { entries[5] }
fn commit(index: u8) { assert_eq!(index, 3); }

fn main() {
    match std::env::args().nth(1).unwrap().as_str() {
        "assert" => commit(17),
        "disk" => std::fs::write("/dev/full", "entry").unwrap(),
        _ => drop(std::thread::spawn(|| apply(&[])).join()),
    }
}

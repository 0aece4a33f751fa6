use super::AggregateFunction::*;
use super::*;
use crate::cast;
use crate::time::Zone;

/// Returns the result for some values. Checks that it is the same in another order, with a merge, and after storing.
fn result(function: &AggregateFunction, values: &[Value], retracted: &[Value]) -> Value {
    let [mut whole, mut small, mut large] = [(); 3].map(|()| function.start());
    let all = [retracted, values].concat();
    all.iter().for_each(|value| whole.add(value).unwrap());
    for (at, value) in all.iter().enumerate().rev() {
        if at % 100 == 1 { &mut small } else { &mut large }.add(value).unwrap();
    }
    small.merge(&large).unwrap();
    let mut bytes = Vec::new();
    small.write(&mut bytes);
    assert!(bytes.len() < 24 << 10);
    let [a, b] = [whole, function.read(&mut &bytes[..]).unwrap()].map(|mut accumulator| {
        retracted.iter().for_each(|value| accumulator.retract(value).unwrap());
        function.finish(&accumulator)
    });
    assert_eq!(a, b);
    a
}

#[test]
fn results_are_exact_and_retracted_values_leave_no_trace() {
    let spread = |is_sample, is_root, of| Spread(super::Spread { is_sample, is_root }, of);
    for (function, of, values, retracted, wanted) in [
        (Count, Type::Text, "{a,NULL}", "{b,NULL}", "1"),
        (Sum(Type::BigInt), Type::Integer, "{NULL}", "{1}", ""),
        (Sum(Type::NUMERIC), Type::BigInt, "{9223372036854775807,1}", "{5}", "9223372036854775808"),
        (Sum(Type::NUMERIC), Type::NUMERIC, "{1.5,2.50}", "{0.0001}", "4.00"),
        (Avg(Type::NUMERIC), Type::Integer, "{1,2,2}", "{9}", "1.6666666666666667"),
        (Sum(Type::Double), Type::Double, "{1e300,0.1,-1e300}", "{nan,inf,5e-324,1e308}", "0.1"),
        (Sum(Type::Double), Type::Double, "{1e16,1,1e-300}", "{}", "1.0000000000000002e+16"),
        (Sum(Type::Double), Type::Double, "{-5e-324,-5e-324}", "{1}", "-1e-323"),
        (Sum(Type::Real), Type::Real, "{inf,-inf}", "{}", "NaN"),
        (Avg(Type::Double), Type::Double, "{1e308,1e308}", "{}", "1e+308"),
        (Avg(Type::Interval), Type::Interval, "{1 day,2 days}", "{1 mon}", "1 day 12:00:00"),
        (spread(true, true, Type::NUMERIC), Type::NUMERIC, "{1,2,4}", "{1e949,1e-950}", "1.5275252316519467"),
        (spread(true, false, Type::Double), Type::Double, "{1}", "{2}", ""),
        (spread(false, true, Type::Double), Type::Double, "{1000000000.5,1000000003.5}", "{1e-9}", "1.5"),
        (BoolAnd, Type::Boolean, "{t,NULL}", "{f}", "t"),
        (BoolOr, Type::Boolean, "{f}", "{t}", "f"),
        (Min, Type::Text, "{a,NULL,B}", "{}", "B"),
        (Max, Type::Double, "{inf,nan}", "{}", "NaN"),
        (ApproxCountDistinct, Type::NUMERIC, "{1,1.0,2,NULL}", "{}", "2"),
        (ApproxPercentile(500_000_000), Type::Double, "{-1.1,0,-7,9}", "{8,8}", "-1.1"),
    ] {
        let [values, retracted] =
            [values, retracted].map(|it| cast::parse(it, &Type::array(of.clone()), &Zone::UTC).unwrap());
        let found = result(&function, values.as_array().unwrap(), retracted.as_array().unwrap());
        assert_eq!(&*cast::to_text(&found, &Zone::UTC).unwrap(), wanted, "{function:?}");
    }
}

#[test]
fn sketches_are_small_and_near_the_truth() {
    for count in [512, 513, 10_000, 60_000] {
        let values = Vec::from_iter((0..2 * count).map(|at| Value::Integer(at / 2)));
        let Value::Integer(found) = result(&ApproxCountDistinct, &values, &[]) else { panic!() };
        assert!((found - count).abs() <= if count <= 512 { 0 } else { count / 20 }, "{found} for {count}");
    }
    let at = |rank: u32| 1e9f64.powf(f64::from(rank) / 10_000.0);
    let values = Vec::from_iter((1..=10_000).map(|rank| Value::Double(at(rank))));
    for percent in [1, 50, 99, 100] {
        let function = ApproxPercentile(percent * 10_000_000);
        let Value::Double(found) = result(&function, &values[..5000], &values[5000..]) else { panic!() };
        assert!((found / at(percent * 50) - 1.0).abs() < 0.008, "{found} for {percent}");
    }
}

#[test]
fn collected_values_keep_their_order_and_a_group_that_is_too_large_stays_as_it_was() {
    let placed = |place: u8, value: i64| Value::row(vec![Value::bytes(&[place]), Value::Integer(value)]);
    let values = [placed(3, 30), placed(1, 10), placed(2, 20), placed(2, 20)];
    let of = |collected| result(&Collect(collected), &values, &[placed(2, 20), placed(0, 0)]);
    assert_eq!(of(Collected::Array), Value::array([10, 20, 20, 30].map(Value::Integer).into()));
    assert_eq!([of(Collected::Mode), of(Collected::Discrete(0.8_f64.to_bits()))], [20, 30].map(Value::Integer));

    let large = Value::row(vec![Value::bytes(&[]), Value::bytes(&vec![0; 3 << 20])]);
    let mut accumulator = Collect(Collected::Array).start();
    (0..2).for_each(|_| accumulator.add(&large).unwrap());
    let before = accumulator.clone();
    assert!(accumulator.add(&large).unwrap_err().to_string().contains("at most 8000 KiB"));
    assert_eq!(accumulator, before);
}

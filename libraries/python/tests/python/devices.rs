//! Results that stay in their process, and permanent errors of CUDA. A stand-in replaces PyTorch; `make models` and `make gpu` use the real one.

use actinic_serve::{Deployment, Version};
use actix_web::ResponseError;

use super::*;

fn with_torch() -> Python {
    let source = format!("{}\nimport torch", include_str!("../subject.py"));
    Python::source(source, "Subject").with_module("torch", include_str!("../torch_stand_in.py"))
}

fn held_results(actor: &PythonActorHandle) -> usize {
    get(actor.call("evaluate", ("len(sys.modules['actinic_device'].HELD)",)))
}

// Guarantee: A result on its device never changes, can be read while its actor is busy, and is freed with its last reference.
#[test]
fn a_kept_result_is_read_elsewhere_and_freed_with_its_last_reference() {
    if start_with_numpy("devices::a_kept_result_is_read_elsewhere_and_freed_with_its_last_reference").is_none() {
        return;
    }
    in_both_modes(|_| {
        let holder = PythonActor::options().max_restarts(3).remote(with_torch());
        let reader = PythonActor::remote(with_torch());
        get::<()>(holder.call("evaluate", ("self.kept.append(torch.tensor([1.0, 2.0]))",)));
        let weights = holder.call_on_device("evaluate", ("{'step': 7, 'weights': self.kept[0]}",));
        get::<()>(holder.call("evaluate", ("self.kept[0].array.fill(0)",)));
        let read = |actor: &PythonActorHandle, weights: &ObjectRef<Value>| {
            actor.call("evaluate", ("value['step'], value['weights'].array.tolist()", weights.clone()))
        };
        assert_eq!(get::<(u8, Vec<f32>)>(read(&holder, &weights)), (7, vec![1.0, 2.0]));

        let busy = occupy(&holder, "sleep");
        assert_eq!(get::<(u8, Vec<f32>)>(read(&reader, &weights)), (7, vec![1.0, 2.0]));
        #[derive(Deserialize)]
        struct Weights {
            weights: Tensor<f32>,
        }
        assert_eq!(get::<Weights>(weights.clone()).weights.as_slice(), [1.0, 2.0]);
        Runtime::current().unwrap().force_cancel(&busy);

        let value = weights.get().unwrap();
        drop(weights);
        assert_eq!(held_results(&holder), 1);
        drop(value);
        eventually("the result is freed", || held_results(&holder) == 0);

        let lost = holder.call_on_device("evaluate", ("{'step': 8, 'weights': self.kept[0]}",));
        lost.get().unwrap();
        assert!(holder.call("crash", ()).get_timeout(DEADLINE).is_err());
        let error = read(&reader, &lost).get_timeout(DEADLINE).unwrap_err();
        assert!(error.to_string().contains("the actor that held it has restarted"), "{error}");

        let pid = get(holder.call("evaluate", ("os.getpid()",)));
        let last = holder.call_on_device("evaluate", ("{'step': 9, 'weights': torch.tensor([3.0])}",));
        drop((holder, lost, busy));
        assert_eq!(get::<(u8, Vec<f32>)>(read(&reader, &last)), (9, vec![3.0]));
        drop(last);
        wait_for_end(&[pid]);
    });
}

// Guarantee: After a permanent error of CUDA, the call fails once, and the next call gets a new process.
#[test]
fn a_permanent_error_of_cuda_replaces_the_process_and_is_not_repeated() {
    in_both_modes(|folder| {
        for calls in [1, 2] {
            let actor =
                PythonActor::options().max_concurrency(calls).max_restarts(3).max_task_retries(3).remote(with_torch());
            let pid = || actor.call("evaluate", ("os.getpid()",));
            let first: i32 = get(pid());
            assert!(actor.call("divide", (0,)).get().is_err());
            assert_eq!(get::<i32>(pid()), first);

            let log = folder.join(format!("asserts-{calls}"));
            let error = actor.call("evaluate", ("torch.fail(value)", log.clone())).get_timeout(DEADLINE).unwrap_err();
            assert!(matches!(error.downcast_ref(), Some(Error::Device { .. })), "{error}");
            assert_ne!(get::<i32>(pid()), first);
            assert_eq!(fs::read_to_string(log).unwrap(), ".");
            wait_for_end(&[first]);
        }

        let version =
            Version::new(|| PythonActor::remote(with_torch()), |model, code: String| model.call("evaluate", (code,)));
        let model = Deployment::builder("model", version).start().unwrap();
        let log = folder.join("served");
        let error = model.call_blocking(format!("torch.fail({log:?})")).unwrap_err();
        assert_eq!(actinic::web::Error::from(error).status_code(), 500);
        model.call_blocking("torch.cuda.current_stream().query()".to_owned()).unwrap();
        assert_eq!(fs::read_to_string(log).unwrap(), ".");
    });
}
